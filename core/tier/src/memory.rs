//! An in-memory object store without injected failures, for tests and for the simulators' copies of a bucket.

use crate::store::{LIST_PAGE_SIZE, ListedObject, Store, StoreError, StoreErrorKind, StoreFuture};
use bytes::Bytes;
use highwater_core::sorted::SortedMap;
use parking_lot::Mutex;
use std::future::{Future, ready};
use std::ops::Range;
use std::pin::pin;
use std::task::{Context, Poll, Waker};

/// An object store backed by an in-memory map. Every request completes immediately, so [`run_ready`] can run
/// code that uses it without an executor.
#[derive(Debug, Default)]
pub struct MemoryStore {
    objects: Mutex<SortedMap<String, Bytes>>,
}

impl MemoryStore {
    /// Creates a store that contains `objects`.
    pub fn with_objects(objects: impl IntoIterator<Item = (String, Bytes)>) -> Self {
        Self { objects: Mutex::new(objects.into_iter().collect()) }
    }

    /// Returns all objects, sorted by name.
    pub fn objects(&self) -> Vec<(String, Bytes)> {
        self.objects.lock().iter().map(|(name, body)| (name.clone(), body.clone())).collect()
    }
}

impl Store for MemoryStore {
    fn put(&self, name: &str, parts: Vec<Bytes>) -> StoreFuture<()> {
        self.objects.lock().insert(name.to_owned(), parts.concat().into());
        Box::pin(ready(Ok(())))
    }

    fn put_new(&self, name: &str, body: Bytes) -> StoreFuture<()> {
        let mut objects = self.objects.lock();
        if objects.contains_key(name) {
            return Box::pin(ready(Err(StoreError::new(StoreErrorKind::Exists, format!("{name} exists")))));
        }
        objects.insert(name.to_owned(), body);
        Box::pin(ready(Ok(())))
    }

    fn get(&self, name: &str, range: Option<Range<u64>>) -> StoreFuture<Bytes> {
        let body = self.objects.lock().get(name).cloned().ok_or_else(|| StoreError::not_found(name));
        Box::pin(ready(body.map(|body| slice_range(&body, range))))
    }

    fn delete(&self, name: &str) -> StoreFuture<()> {
        self.objects.lock().remove(name);
        Box::pin(ready(Ok(())))
    }

    fn list(&self, prefix: &str, after: Option<&str>) -> StoreFuture<Vec<ListedObject>> {
        let objects = self.objects.lock();
        let from = after.unwrap_or(prefix).max(prefix).to_owned();
        let listed = objects
            .range(from..)
            .filter(|(name, _)| Some(name.as_str()) != after)
            .take_while(|(name, _)| name.starts_with(prefix))
            .take(LIST_PAGE_SIZE)
            .map(|(name, body)| ListedObject { name: name.clone(), bytes: body.len() as u64 });
        Box::pin(ready(Ok(listed.collect())))
    }
}

/// Returns the bytes of `body` in `range`, clamped to the body's length. With `None`, returns the entire body.
pub fn slice_range(body: &Bytes, range: Option<Range<u64>>) -> Bytes {
    let Some(range) = range else { return body.clone() };
    let clamp = |position: u64| usize::try_from(position).unwrap_or(usize::MAX).min(body.len());
    body.slice(clamp(range.start.min(range.end))..clamp(range.end))
}

/// Polls a future once and returns its output. Meant for futures that await only a [`MemoryStore`].
///
/// # Panics
/// If the future is not ready after the first poll.
pub fn run_ready<T>(future: impl Future<Output = T>) -> T {
    match pin!(future).poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(result) => result,
        Poll::Pending => panic!("the future awaited something other than an in-memory store"),
    }
}
