//! The client through which a node accesses the simulated object store.

use super::store::{SimStore, StoreRequest, StoreResponse};
use bytes::Bytes;
use highwater_tier::store::{ListedObject, Store, StoreFuture};
use parking_lot::Mutex;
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
    fn sleep_until(&self, deadline: Duration) -> Pin<Box<dyn Future<Output = ()> + Send>>;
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
    fn send<T: 'static>(&self, request: StoreRequest, extract: fn(StoreResponse) -> T) -> StoreFuture<T> {
        let Self { store, node, clock } = self.clone();
        Box::pin(async move {
            let in_flight = store.lock().start_request(clock.now(), node, request);
            clock.sleep_until(in_flight.response_at).await;
            store.lock().finish_request(clock.now(), &in_flight).map(extract)
        })
    }
}

impl Store for StoreClient {
    fn put(&self, name: &str, parts: Vec<Bytes>) -> StoreFuture<()> {
        self.send(StoreRequest::Put { name: name.to_owned(), body: parts.concat().into() }, drop)
    }

    fn put_new(&self, name: &str, body: Bytes) -> StoreFuture<()> {
        self.send(StoreRequest::PutNew { name: name.to_owned(), body }, drop)
    }

    fn get(&self, name: &str, range: Option<Range<u64>>) -> StoreFuture<Bytes> {
        assert!(range.as_ref().is_none_or(|range| !range.is_empty()), "real stores reject an empty range");
        self.send(StoreRequest::Get { name: name.to_owned(), range }, |response| response.body)
    }

    fn delete(&self, name: &str) -> StoreFuture<()> {
        self.send(StoreRequest::Delete { name: name.to_owned() }, drop)
    }

    fn list(&self, prefix: &str, after: Option<&str>) -> StoreFuture<Vec<ListedObject>> {
        assert!(prefix.ends_with('/'), "a prefix ends with a slash: {prefix}");
        let request = StoreRequest::List { prefix: prefix.to_owned(), after: after.map(str::to_owned) };
        self.send(request, |response| response.listed)
    }
}
