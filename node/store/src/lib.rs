//! The real object stores behind [`Store`]: a directory, S3 and what speaks it, Google Cloud Storage and Azure.
//!
//! ```text
//! open ─┬─ directory                                   files, synced
//!       └─ cloud ── object_store ── http ── connect    signed requests; `failure` names what went wrong
//! ```
//!
//! Each store has a small runtime of its own, so any executor can poll its futures, and dropping a future cancels
//! its request. A store retries once; after that the caller decides. No error shows a key.

#![forbid(unsafe_code)]

mod cloud;
mod connect;
mod directory;
mod failure;
mod http;
mod location;
mod providers;
mod proxy;
mod runner;

use highwater_core::config::StoreSettings;
use highwater_tier::store::{Store, StoreError, StoreErrorKind};
use location::Location;
use providers::Environment;
use std::sync::Arc;

/// The most bytes that one read returns. Highwater writes no larger object, and a foreign one must not fill the memory.
const READ_BYTES_MAX: u64 = 1 << 30;

/// Opens the store that `settings` name. It checks the settings, but sends no request and writes nothing.
///
/// # Errors
///
/// If a setting cannot be right, whatever the store would say.
pub fn open(settings: &StoreSettings) -> Result<Arc<dyn Store>, StoreError> {
    let variables = std::env::vars_os()
        .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)));
    open_with(settings, variables)
}

/// As [`open`], with these variables in place of the process's environment.
///
/// # Errors
///
/// As [`open`].
pub fn open_with(
    settings: &StoreSettings,
    variables: impl IntoIterator<Item = (String, String)>,
) -> Result<Arc<dyn Store>, StoreError> {
    let environment = Environment::new(variables);
    match Location::parse(&settings.url, environment.get("HOME"))? {
        Location::Directory(root) => Ok(Arc::new(directory::Directory::open(root)?)),
        Location::Bucket(bucket) => Ok(Arc::new(cloud::Cloud::open(&bucket, settings, &environment)?)),
    }
}

/// An error that lasts until somebody changes a setting or the store.
fn refused(message: impl Into<String>) -> StoreError {
    StoreError::new(StoreErrorKind::Refused, message)
}

/// An error that may pass by itself.
fn unavailable(message: impl Into<String>) -> StoreError {
    StoreError::new(StoreErrorKind::Unavailable, message)
}

fn exists(name: &str) -> StoreError {
    StoreError::new(StoreErrorKind::Exists, format!("the store already has an object {name}"))
}

fn too_large(name: &str, bytes: u64) -> StoreError {
    refused(format!("the object {name} has {bytes} bytes, more than Highwater writes"))
}
