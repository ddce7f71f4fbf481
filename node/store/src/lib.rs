//! The production implementations of [`Store`]: a directory, S3 and S3-compatible servers, Google Cloud Storage
//! and Azure.
//!
//! ```text
//! open ─┬─ directory                                   files, synced
//!       └─ cloud ── object_store ── http ── connect    signed requests; `failure` names what went wrong
//! ```
//!
//! Each store has its own small runtime, so any executor can poll its futures. Dropping a future cancels a
//! cloud request, but does not interrupt a file operation that has started. A cloud store retries a request
//! once, and leaves further retries to the caller. Error messages never contain credentials.

#![forbid(unsafe_code)]

mod cloud;
mod connect;
mod directory;
mod failure;
mod http;
mod location;
mod providers;
mod proxy;
mod runtime;

use highwater_core::config::StoreSettings;
use highwater_tier::store::{Store, StoreError, StoreErrorKind};
use location::StoreLocation;
use providers::EnvironmentVariables;
use std::sync::Arc;

/// The maximum number of bytes that one read from an object store returns. Highwater writes no larger object,
/// so a larger one belongs to another writer, and must not exhaust this node's memory.
const READ_BYTES_MAX: u64 = 1 << 30;

/// Opens the object store that `settings` describe. Validates the settings, but sends no request and writes
/// nothing.
///
/// # Errors
///
/// Fails if a setting is invalid in a way that can be detected without contacting the store.
pub fn open(settings: &StoreSettings) -> Result<Arc<dyn Store>, StoreError> {
    let variables = std::env::vars_os()
        .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)));
    open_with(settings, variables)
}

/// Opens the object store that `settings` describe, like [`open`], but reads credentials and other defaults
/// from the (name, value) pairs in `variables` instead of the process's environment.
///
/// # Errors
///
/// Fails in the same cases as [`open`].
pub fn open_with(
    settings: &StoreSettings,
    variables: impl IntoIterator<Item = (String, String)>,
) -> Result<Arc<dyn Store>, StoreError> {
    let environment = EnvironmentVariables::new(variables);
    match StoreLocation::parse(&settings.url, environment.get("HOME"))? {
        StoreLocation::Directory(root) => Ok(Arc::new(directory::DirectoryStore::open(root)?)),
        StoreLocation::Bucket(bucket) => {
            Ok(Arc::new(cloud::CloudStore::open(&bucket, settings, &environment)?))
        }
    }
}

/// Creates a permanent store error, which persists until an operator changes a setting or the store.
fn permanent_error(message: impl Into<String>) -> StoreError {
    StoreError::new(StoreErrorKind::Rejected, message)
}

/// Creates a transient store error, after which a retry may succeed.
fn transient_error(message: impl Into<String>) -> StoreError {
    StoreError::new(StoreErrorKind::Unavailable, message)
}

fn already_exists_error(name: &str) -> StoreError {
    StoreError::new(StoreErrorKind::Exists, format!("the store already has an object {name}"))
}

fn too_large_error(name: &str, bytes: u64) -> StoreError {
    permanent_error(format!("the object {name} has {bytes} bytes, more than Highwater writes"))
}
