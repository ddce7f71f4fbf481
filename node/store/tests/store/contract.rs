//! The contract that every `Store` must satisfy. The tests of the directory store and the tests against real
//! servers share it.

use bytes::Bytes;
use highwater_tier::store::{LIST_PAGE_SIZE, Store, StoreError, StoreErrorKind, StoreFuture};
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};
use std::thread::{self, Thread};

/// Blocks until a store request completes. Uses no async runtime, which verifies that a store's futures need
/// none.
pub(crate) fn wait<T>(mut request: StoreFuture<T>) -> Result<T, StoreError> {
    struct ThreadWaker(Thread);
    impl Wake for ThreadWaker {
        fn wake(self: Arc<Self>) {
            self.0.unpark();
        }
    }
    let waker = Waker::from(Arc::new(ThreadWaker(thread::current())));
    loop {
        match request.as_mut().poll(&mut Context::from_waker(&waker)) {
            Poll::Ready(outcome) => return outcome,
            Poll::Pending => thread::park(),
        }
    }
}

pub(crate) fn put(store: &dyn Store, name: &str, body: &'static str) {
    wait(store.put(name, vec![body.into()])).expect("the write succeeds");
}

pub(crate) fn list_names(store: &dyn Store, prefix: &str, after: Option<&str>) -> Vec<String> {
    let listed = wait(store.list(prefix, after)).expect("the store lists");
    listed.into_iter().map(|object| object.name).collect()
}

pub(crate) fn error_kind<T>(outcome: Result<T, StoreError>) -> Option<StoreErrorKind> {
    outcome.err().map(|error| error.kind)
}

/// Checks that a `Store` implementation reads back what was written, lets exactly one conditional write win,
/// and sorts and paginates its listings. The store must be empty, and is left empty.
pub(crate) fn check(store: &dyn Store) {
    reads_return_what_was_written(store);
    exactly_one_conditional_write_wins(store);
    listings_are_sorted_by_full_name(store);
    long_listings_are_paginated(store);
}

fn reads_return_what_was_written(store: &dyn Store) {
    let name = "topics/a-_B/0/1.piece";
    assert_eq!(error_kind(wait(store.get(name, None))), Some(StoreErrorKind::NotFound));
    assert_eq!(error_kind(wait(store.get(name, Some(0..1)))), Some(StoreErrorKind::NotFound));
    let body: Bytes = (0..3_000_000u32).map(|n| (n % 251) as u8).collect();
    let parts = vec![body.slice(..1), Bytes::new(), body.slice(1..2_000_000), body.slice(2_000_000..)];
    assert_eq!(wait(store.put(name, parts)), Ok(()));

    let read = |range| wait(store.get(name, range)).expect("the object is there");
    assert!(read(None) == body);
    assert!(read(Some(7..2_500_000)) == body[7..2_500_000]);
    assert_eq!(read(Some(2_999_998..4_000_000)), body[2_999_998..]);
    assert_eq!(read(Some(3_000_001..3_000_002)), "");

    assert_eq!(wait(store.put(name, Vec::new())), Ok(()));
    assert_eq!(read(None), "");
    assert_eq!(wait(store.delete(name)), Ok(()));
    assert_eq!(error_kind(wait(store.get(name, None))), Some(StoreErrorKind::NotFound));
    assert_eq!(wait(store.delete(name)), Ok(()), "a second deletion is no error");
}

fn exactly_one_conditional_write_wins(store: &dyn Store) {
    let writes: Vec<_> = (0..8).map(|writer| store.put_new("claims/0", format!("{writer}").into())).collect();
    let outcomes: Vec<_> = writes.into_iter().map(|write| error_kind(wait(write))).collect();
    let winner = outcomes.iter().position(Option::is_none).expect("one writer wins");
    let losers = outcomes.iter().filter(|kind| **kind == Some(StoreErrorKind::Exists));
    assert_eq!(losers.count(), 7, "{outcomes:?}");
    assert_eq!(wait(store.get("claims/0", None)), Ok(format!("{winner}").into()));
    assert_eq!(wait(store.delete("claims/0")), Ok(()));
}

fn listings_are_sorted_by_full_name(store: &dyn Store) {
    let sorted = ["topics/a/1/x", "topics/a/10/x", "topics/a/2/x", "topics/a/restored", "topics/b/0/x"];
    for name in sorted.iter().rev().chain(&["topicsx/other"]) {
        put(store, name, "four");
    }
    assert_eq!(list_names(store, "topics/", None), sorted);
    assert_eq!(list_names(store, "topics/a/1/", None), sorted[..1]);
    for (index, name) in sorted.iter().enumerate() {
        assert_eq!(list_names(store, "topics/", Some(name)), sorted[index + 1..], "after {name}");
    }
    assert_eq!(list_names(store, "topics/", Some("topics/a/11/gone")), sorted[2..]);
    assert_eq!(list_names(store, "nothing/", None), [""; 0]);
    assert_eq!(wait(store.list("topics/b/", None)).expect("the store lists")[0].bytes, 4);
    for name in sorted.iter().chain(&["topicsx/other"]) {
        assert_eq!(wait(store.delete(name)), Ok(()));
    }
    assert_eq!(list_names(store, "topics/", None), [""; 0]);
}

fn long_listings_are_paginated(store: &dyn Store) {
    let all: Vec<String> = (0..LIST_PAGE_SIZE + 5).map(|n| format!("many/{}/{n:05}", n / 400)).collect();
    let for_all = |request: &dyn Fn(&str) -> StoreFuture<()>| {
        for batch in all.chunks(16) {
            let requests: Vec<_> = batch.iter().map(|name| request(name)).collect();
            requests.into_iter().for_each(|request| assert_eq!(wait(request), Ok(())));
        }
    };
    for_all(&|name| store.put(name, vec!["x".into()]));
    let first = list_names(store, "many/", None);
    assert_eq!(first, all[..LIST_PAGE_SIZE]);
    assert_eq!(list_names(store, "many/", first.last().map(String::as_str)), all[LIST_PAGE_SIZE..]);
    for_all(&|name| store.delete(name));
    assert_eq!(list_names(store, "many/", None), [""; 0]);
}
