//! The web UI's schema registry, with each user's schema cache.

use super::viewer::RESPONSE_TIMEOUT;
use highwater_records::codec::{CodecOptions, Decoder};
use highwater_registry_client::{Registry, SchemaResolver};
use std::sync::Arc;
use std::time::Duration;

/// Timeout of one registry request from a subject view.
const CALL_TIMEOUT: Duration = Duration::from_secs(5);

/// A registry client and one user's schema cache.
#[derive(Debug)]
pub(super) struct Schemas {
    pub(super) registry: Registry,
    resolver: Arc<SchemaResolver>,
}

impl Schemas {
    pub(super) fn new(registry: Registry) -> Self {
        Self {
            resolver: SchemaResolver::new(registry.clone(), RESPONSE_TIMEOUT).into(),
            registry: registry.with_request_timeout(CALL_TIMEOUT),
        }
    }

    pub(super) fn decoder(&self, options: CodecOptions) -> Decoder {
        Decoder::new(self.resolver.clone(), options)
    }
}
