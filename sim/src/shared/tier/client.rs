//! The client through which a node accesses the simulated object store.

use super::store::{Answer, Request, SimStore};
use bytes::Bytes;
use highwater_core::sync::Mutex;
use highwater_tier::store::{Listed, Pending, Store};
use std::fmt::Debug;
use std::ops::Range;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

/// A shared handle to the single simulated object store of a run.
pub type SharedStore = Arc<Mutex<SimStore>>;

/// The simulator's clock, as the store client uses it. Time counts from the start of the run and is the same on
/// all nodes.
pub trait StoreClock: Debug + Send + Sync {
    /// Returns the simulated time since the start of the run.
    fn now(&self) -> Duration;

    /// Returns a future that completes at `deadline`.
    fn sleep_until(&self, at: Duration) -> Pin<Box<dyn Future<Output = ()> + Send>>;
}

/// One node's client for the simulated object store. As with a real store, a request is sent when its future is
/// first polled.
#[derive(Clone, Debug)]
pub struct StoreClient {
    pub store: SharedStore,
    /// The node's number, which selects the outages that apply to this client.
    pub node: usize,
    /// The simulator's clock.
    pub clock: Arc<dyn StoreClock>,
}

impl StoreClient {
    fn ask<T: 'static>(&self, request: Request, result: fn(Answer) -> T) -> Pending<T> {
        let Self { store, node, clock } = self.clone();
        Box::pin(async move {
            let ticket = store.lock().begin(clock.now(), node, request);
            clock.sleep_until(ticket.answered_at).await;
            store.lock().finish(clock.now(), &ticket).map(result)
        })
    }
}

impl Store for StoreClient {
    fn put(&self, name: &str, parts: Vec<Bytes>) -> Pending<()> {
        self.ask(Request::Put { name: name.to_owned(), body: parts.concat().into() }, drop)
    }

    fn put_new(&self, name: &str, body: Bytes) -> Pending<()> {
        self.ask(Request::PutNew { name: name.to_owned(), body }, drop)
    }

    fn get(&self, name: &str, range: Option<Range<u64>>) -> Pending<Bytes> {
        assert!(range.as_ref().is_none_or(|range| !range.is_empty()), "real stores reject an empty range");
        self.ask(Request::Get { name: name.to_owned(), range }, |answer| answer.body)
    }

    fn delete(&self, name: &str) -> Pending<()> {
        self.ask(Request::Delete { name: name.to_owned() }, drop)
    }

    fn list(&self, prefix: &str, after: Option<&str>) -> Pending<Vec<Listed>> {
        assert!(prefix.ends_with('/'), "a prefix ends with a slash: {prefix}");
        let request = Request::List { prefix: prefix.to_owned(), after: after.map(str::to_owned) };
        self.ask(request, |answer| answer.listed)
    }
}
