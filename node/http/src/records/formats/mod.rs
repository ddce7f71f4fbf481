//! Records with schemas. The registry is asked as the caller, so its ACLs hold; parsed schemas are shared.

mod decode;
mod encode;

pub(crate) use decode::{may_see, show};
pub(crate) use encode::{Encoded, Encoder, encode};

use super::Gateway;
use super::caller::Caller;
use highwater_broker::config::HTTP_LISTENER;
use highwater_broker::schemas::SchemaCall;
use highwater_core::sync::Mutex;
use highwater_rest::RestApiError;
use highwater_rest::formats::{
    GenerationalCache, ReferenceResolver, RegistryFailure, SchemaVersion, VersionRequest,
};
use highwater_schema::Schema;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;

/// The texts of the schemas that each cache holds.
const CACHE_BYTES_MAX: usize = 16 << 20;
/// A longer response of the registry is read by a worker.
const QUICK_RESPONSE_BYTES_MAX: usize = 64 << 10;

/// What a node remembers of schemas.
#[derive(Debug)]
pub(crate) struct Formats {
    /// By [`SchemaVersion::fingerprint`], which only those know to whom the registry has shown the version.
    parsed: Mutex<GenerationalCache<Parsed>>,
    meanings: decode::Meanings,
}

impl Default for Formats {
    fn default() -> Self {
        Self {
            parsed: Mutex::new(GenerationalCache::new(CACHE_BYTES_MAX)),
            meanings: decode::Meanings::default(),
        }
    }
}

#[derive(Clone, Debug)]
struct Parsed {
    schema: Arc<Schema>,
    /// With those of its references.
    text_bytes: usize,
}

/// The schema registry as one caller sees it.
#[derive(Clone, Copy)]
struct Registry<'a> {
    gateway: &'a Gateway,
    caller: &'a Caller,
    /// For each call.
    patience: Duration,
}

impl Registry<'_> {
    async fn ask(self, question: VersionRequest) -> Result<SchemaVersion, RegistryFailure> {
        let call = SchemaCall {
            method: question.method.to_owned(),
            target: question.target.clone(),
            body: question.body.clone(),
            principal: self.caller.principal().clone(),
            host: self.caller.host(),
        };
        let schemas = self.gateway.node.schemas().clone();
        let called =
            self.gateway.node_runtime.spawn(async move { schemas.call_via(HTTP_LISTENER, call).await });
        let Ok(Ok(response)) = timeout(self.patience, called).await else { return Err(no_answer()) };
        if response.body.len() <= QUICK_RESPONSE_BYTES_MAX {
            return question.parse_response(&response);
        }
        self.gateway
            .apart_for(self.caller, move || question.parse_response(&response))
            .await
            .map_err(no_worker)?
    }

    /// The schema of a version, with all that it refers to.
    async fn parse(self, version: &SchemaVersion) -> Result<Parsed, RegistryFailure> {
        let cache = &self.gateway.formats.parsed;
        let fingerprint = version.fingerprint();
        if let Some(parsed) = cache.lock().find(&fingerprint) {
            return Ok(parsed.clone());
        }
        let mut sources = ReferenceResolver::new(version.clone());
        while let Some(question) = sources.next_request() {
            sources.add(self.ask(question).await?)?;
        }
        let text_bytes = sources.text_bytes();
        let schema = self
            .gateway
            .apart_for(self.caller, move || sources.parse().map(Arc::new))
            .await
            .map_err(no_worker)??;
        let parsed = Parsed { schema, text_bytes };
        cache.lock().insert(fingerprint, parsed.clone(), text_bytes);
        Ok(parsed)
    }
}

fn no_answer() -> RegistryFailure {
    RegistryFailure::Unavailable(
        "The schema registry does not answer: try again when the topic __schemas has a leader.".to_owned(),
    )
}

/// The workers are busy, or the work has panicked.
fn no_worker(problem: RestApiError) -> RegistryFailure {
    if problem.status == 503 {
        RegistryFailure::Unavailable(problem.message)
    } else {
        RegistryFailure::Other(problem.message)
    }
}
