//! The interface that Highwater requires of an object store.
//!
//! A failed request may have taken effect, or may take effect later. Listings may be stale. Callers rely on no
//! stronger guarantees.

use bytes::Bytes;
use std::fmt;
use std::future::Future;
use std::ops::Range;
use std::pin::Pin;

/// The maximum number of objects that one [`Store::list`] call returns.
pub const LIST_PAGE_SIZE: usize = 1000;

/// The future of an object store request. It runs on any executor, and dropping it abandons the request.
pub type StoreFuture<T> = Pin<Box<dyn Future<Output = Result<T, StoreError>> + Send>>;

/// An object store, or a directory that is used as one. Object names are relative to the prefix in the store's
/// URL.
pub trait Store: fmt::Debug + Send + Sync {
    /// Writes an object whose contents are the concatenation of `parts`. The write is atomic, and the object is
    /// durable once the request succeeds.
    fn put(&self, name: &str, parts: Vec<Bytes>) -> StoreFuture<()>;

    /// Like [`Store::put`], but fails with [`StoreErrorKind::Exists`] if an object with this name exists.
    fn put_new(&self, name: &str, body: Bytes) -> StoreFuture<()>;

    /// Copies an object inside the store, without transferring its contents. Returns `None` if the store has no such
    /// operation. Some servers reject or mishandle it, so the caller must verify the copy.
    fn copy(&self, _from: &str, _to: &str) -> Option<StoreFuture<()>> {
        None
    }

    /// Reads an object, or a non-empty byte range of it. Returns fewer bytes if the object ends within the
    /// range.
    fn get(&self, name: &str, range: Option<Range<u64>>) -> StoreFuture<Bytes>;

    /// Deletes an object. Deleting an object that does not exist succeeds.
    fn delete(&self, name: &str) -> StoreFuture<()>;

    /// Lists up to [`LIST_PAGE_SIZE`] objects under `prefix` whose names sort after `after`, in name order.
    /// `prefix` must end with a slash. An empty result marks the end of the listing.
    fn list(&self, prefix: &str, after: Option<&str>) -> StoreFuture<Vec<ListedObject>>;
}

/// Lists all objects under `prefix`, and returns the names that `parse` accepts, in name order.
pub(crate) async fn list_parsed<T>(
    store: &dyn Store,
    prefix: &str,
    parse: fn(&str) -> Option<T>,
) -> Result<Vec<T>, StoreError> {
    list_mapped(store, prefix, move |listed| parse(&listed.name)).await
}

/// Like [`list_parsed`], but `parse` also receives each object's size.
pub(crate) async fn list_mapped<T>(
    store: &dyn Store,
    prefix: &str,
    parse: impl Fn(&ListedObject) -> Option<T>,
) -> Result<Vec<T>, StoreError> {
    let mut parsed = Vec::new();
    let mut after: Option<String> = None;
    loop {
        let mut page = store.list(prefix, after.as_deref()).await?;
        parsed.extend(page.iter().filter_map(&parse));
        let Some(last) = page.pop() else { return Ok(parsed) };
        after = Some(last.name);
    }
}

/// One object in the result of [`Store::list`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListedObject {
    /// The object's full name, including the requested prefix.
    pub name: String,
    /// The object's size in bytes.
    pub bytes: u64,
}

/// The category of a failed object store request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StoreErrorKind {
    /// The store is working, but the object does not exist.
    NotFound,
    /// A conditional PUT failed because the object already exists.
    Exists,
    /// The store rejects requests until an operator fixes something, such as the credentials, bucket, region or
    /// clock.
    Rejected,
    /// The object is in an archive storage class, and an operator must restore it before it can be read.
    Archived,
    /// The store is unreachable, slow or overloaded.
    Unavailable,
}

/// The error of a failed object store request.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct StoreError {
    /// The category of the failure.
    pub kind: StoreErrorKind,
    /// A description of the cause for operators. It never contains a secret.
    pub message: String,
}

impl StoreError {
    /// Creates an error with the given kind and message.
    pub fn new(kind: StoreErrorKind, message: impl Into<String>) -> Self {
        Self { kind, message: message.into() }
    }

    /// Creates a [`StoreErrorKind::NotFound`] error for the object `name`.
    pub fn not_found(name: &str) -> Self {
        Self::new(StoreErrorKind::NotFound, format!("the store has no object {name}"))
    }
}
