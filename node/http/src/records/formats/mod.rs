//! Encodes and decodes records that have schemas.
//!
//! Requests to the registry carry the caller's identity, so the registry enforces its ACLs. All callers share the
//! parsed schemas.

mod decode;
mod encode;
mod lookup;

pub(crate) use decode::{is_visible, render_record};
pub(crate) use encode::{EncodedParts, Encoder};

use super::Gateway;
use super::caller::Caller;
use bytes::Bytes;
use highwater_broker::config::HTTP_LISTENER;
use highwater_broker::schemas::SchemaCall;
use highwater_codec::{GenerationalCache, ReferenceResolver};
use highwater_registry::RegistryResponse;
use highwater_rest::RestApiError;
use highwater_rest::formats::{RegistryFailure, SchemaVersion, VersionRequest};
use highwater_schema::Schema;
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;

/// Limit on the size of the schema texts in each cache.
const CACHE_BYTES_MAX: usize = 16 << 20;
/// A worker parses registry responses above this size.
const INLINE_RESPONSE_BYTES_MAX: usize = 64 << 10;
/// A registry without a leader must not block writes that need no schema.
const SUBJECTS_TIMEOUT: Duration = Duration::from_secs(2);

/// A node's schema caches.
#[derive(Debug)]
pub(crate) struct Formats {
    /// Keyed by [`SchemaVersion::fingerprint`]. A caller obtains a key only from the registry, which checks its ACLs.
    parsed: Mutex<GenerationalCache<String, ParsedSchema>>,
    lookups: lookup::LookupCache,
}

impl Default for Formats {
    fn default() -> Self {
        Self {
            parsed: Mutex::new(GenerationalCache::new(CACHE_BYTES_MAX)),
            lookups: lookup::LookupCache::default(),
        }
    }
}

#[derive(Clone, Debug)]
struct ParsedSchema {
    schema: Arc<Schema>,
    /// The size of the schema's text and of its references.
    text_bytes: usize,
}

/// A client of the schema registry with the permissions of one caller.
#[derive(Clone, Copy)]
struct Registry<'a> {
    gateway: &'a Gateway,
    caller: &'a Caller,
    /// The timeout of each request.
    timeout: Duration,
}

impl Registry<'_> {
    async fn call(
        self,
        method: &str,
        target: String,
        body: Bytes,
    ) -> Result<RegistryResponse, RegistryFailure> {
        let call = SchemaCall {
            method: method.to_owned(),
            target,
            body,
            principal: self.caller.principal().clone(),
            host: self.caller.host(),
        };
        let schemas = self.gateway.node.schemas().clone();
        let task =
            self.gateway.node_runtime.spawn(async move { schemas.call_via(HTTP_LISTENER, call).await });
        let Ok(Ok(response)) = timeout(self.timeout, task).await else { return Err(registry_timeout()) };
        Ok(response)
    }

    async fn fetch(self, request: VersionRequest) -> Result<SchemaVersion, RegistryFailure> {
        let response = self.call(request.method, request.target.clone(), request.body.clone()).await?;
        if response.body.len() <= INLINE_RESPONSE_BYTES_MAX {
            return request.parse_response(&response);
        }
        self.gateway
            .offload_for(self.caller, move || request.parse_response(&response))
            .await
            .map_err(worker_failure)?
    }

    /// Returns the parsed schema of `version`. On a cache miss, fetches its references first.
    async fn parse(self, version: &SchemaVersion) -> Result<ParsedSchema, RegistryFailure> {
        let cache = &self.gateway.formats.parsed;
        let fingerprint = version.fingerprint();
        if let Some(parsed) = cache.lock().find(&fingerprint) {
            return Ok(parsed.clone());
        }
        let mut resolver = ReferenceResolver::new(&version.subject.to_string(), version.definition.clone());
        while let Some(reference) = resolver.next_reference() {
            let referenced = self.fetch(VersionRequest::by_reference(&reference)).await?;
            resolver.add(reference, referenced.definition)?;
        }
        let text_bytes = resolver.text_bytes();
        let schema = self
            .gateway
            .offload_for(self.caller, move || resolver.parse().map(Arc::new))
            .await
            .map_err(worker_failure)??;
        let parsed = ParsedSchema { schema, text_bytes };
        cache.lock().insert(fingerprint, parsed.clone(), text_bytes);
        Ok(parsed)
    }
}

/// Lists the subjects that may belong to `topic`. Returns `None` if the registry does not respond in time.
pub(crate) async fn list_subjects(gateway: &Gateway, caller: &Caller, topic: &str) -> Option<Vec<String>> {
    let registry = Registry { gateway, caller, timeout: SUBJECTS_TIMEOUT };
    let response =
        registry.call("GET", format!("/subjects?subjectPrefix={topic}-"), Bytes::new()).await.ok()?;
    serde_json::from_slice(&response.body).ok()
}

fn registry_timeout() -> RegistryFailure {
    RegistryFailure::Unavailable(
        "The schema registry does not respond: try again when the topic __schemas has a leader.".to_owned(),
    )
}

/// Converts the error of a job that found all workers busy, which is retriable, or that panicked.
fn worker_failure(error: RestApiError) -> RegistryFailure {
    if error.status == 503 {
        RegistryFailure::Unavailable(error.message)
    } else {
        RegistryFailure::Other(error.message)
    }
}
