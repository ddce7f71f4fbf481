//! What Highwater asks of an object store.
//!
//! A request that fails may have taken effect, or may take effect later. A listing may lag. No caller relies on more.

use bytes::Bytes;
use std::fmt;
use std::future::Future;
use std::ops::Range;
use std::pin::Pin;

/// The most names that one listing returns.
pub const LISTED_MAX: usize = 1000;

/// The outcome of a request. It works with any executor, and dropping it gives the request up.
pub type Pending<T> = Pin<Box<dyn Future<Output = Result<T, StoreError>> + Send>>;

/// An object store, or a directory. Names are relative to the prefix of its URL.
pub trait Store: fmt::Debug + Send + Sync {
    /// Writes an object that consists of these parts. It is durable when this succeeds, and nobody ever sees a part of it.
    fn put(&self, name: &str, parts: Vec<Bytes>) -> Pending<()>;

    /// As [`Store::put`], but fails with [`StoreErrorKind::Exists`] if the name is taken.
    fn put_new(&self, name: &str, body: Bytes) -> Pending<()>;

    /// Reads an object, or a range of it that is not empty. An object that ends within the range gives fewer bytes.
    fn get(&self, name: &str, range: Option<Range<u64>>) -> Pending<Bytes>;

    /// Deletes an object. It is no error if there is none.
    fn delete(&self, name: &str) -> Pending<()>;

    /// The first objects below `prefix`, which ends with a slash, whose names sort behind `after`. They come in the order of
    /// their names, [`LISTED_MAX`] at most. An empty answer is the end.
    fn list(&self, prefix: &str, after: Option<&str>) -> Pending<Vec<Listed>>;
}

/// An object in a listing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Listed {
    /// Its whole name, with the prefix that was asked for.
    pub name: String,
    /// Its size.
    pub bytes: u64,
}

/// How a request has failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StoreErrorKind {
    /// The store works, and has no such object.
    NotFound,
    /// The name of a new object is taken.
    Exists,
    /// The store refuses until somebody changes something: a key, the bucket, the region, the clock.
    Refused,
    /// The object lies in an archive class, from which somebody has to bring it back.
    Archived,
    /// The store is away, slow or busy.
    Unavailable,
}

/// Why a request has failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct StoreError {
    /// What kind of failure it is.
    pub kind: StoreErrorKind,
    /// The cause, for an operator. It never has a secret.
    pub message: String,
}

impl StoreError {
    /// An error of this kind.
    pub fn new(kind: StoreErrorKind, message: impl Into<String>) -> Self {
        Self { kind, message: message.into() }
    }

    /// The store has no such object.
    pub fn not_found(name: &str) -> Self {
        Self::new(StoreErrorKind::NotFound, format!("the store has no object {name}"))
    }
}
