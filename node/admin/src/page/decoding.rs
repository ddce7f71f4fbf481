//! The web UI's schema registry, with each user's schema cache.

use super::viewer::ANSWER_MAX;
use highwater_records::codec::{CodecOptions, Decoder};
use highwater_registry_client::{Registry, SchemaResolver};
use std::sync::Arc;
use std::time::Duration;

/// How long a view of subjects waits for one answer.
const CALL_MAX: Duration = Duration::from_secs(5);

/// One registry, and the schemas that one person has got from it.
#[derive(Debug)]
pub(super) struct Schemas {
    pub(super) registry: Registry,
    resolver: Arc<SchemaResolver>,
}

impl Schemas {
    pub(super) fn new(registry: Registry) -> Self {
        Self {
            resolver: SchemaResolver::new(registry.clone(), ANSWER_MAX).into(),
            registry: registry.with_patience(CALL_MAX),
        }
    }

    pub(super) fn decoder(&self, options: CodecOptions) -> Decoder {
        Decoder::new(self.resolver.clone(), options)
    }
}
