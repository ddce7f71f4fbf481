//! Tells a store from its copies, which have the same ownership markers.
//!
//! A restore first writes a `StoreProbe`, which the active controller must find in its own store. A controller
//! of 0.1.5 cannot look for the probe, so the restore then compares only the markers.

use super::{POLL_INTERVAL, RestoreCommand, RestoreError, RestoreHost, RestoreStore, RestoreTarget};
use crate::probe::PROBE_OBJECT;
use crate::store::{Store, StoreError, StoreErrorKind};
use bytes::Bytes;
use highwater_protocol::messages::RestoreRequest;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// The first byte of the request. No other payload of Restore starts with it, so older releases reject the request.
const REQUEST_TAG: u8 = 0xfe;

/// How long the command retries while the active controller cannot read its store.
const LOOKUP_WAIT_MAX: Duration = Duration::from_secs(20);

/// An empty, short-lived object with a random name. Whoever finds it uses the store to which it was written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StoreProbe(u64);

/// Whether a store has a [`StoreProbe`], or why the store cannot be read.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ProbeLookup {
    Found,
    Absent,
    Failed { reason: String },
}

impl StoreProbe {
    fn name(self) -> String {
        format!("{PROBE_OBJECT}-{:016x}", self.0)
    }

    /// Returns the request that makes the active controller look for the probe in its store.
    pub fn to_restore_request(self) -> RestoreRequest {
        let payload = [&[REQUEST_TAG][..], &self.0.to_be_bytes()].concat();
        RestoreRequest { restoration: payload.into(), validate_only: true }
    }

    /// Decodes the payload of [`Self::to_restore_request`]. Returns `None` for any other payload.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        Some(Self(u64::from_be_bytes(bytes.strip_prefix(&[REQUEST_TAG])?.try_into().ok()?)))
    }

    /// Looks for the probe in `store`.
    pub async fn look_up(self, store: &dyn Store) -> ProbeLookup {
        match self.exists(store).await {
            Ok(true) => ProbeLookup::Found,
            Ok(false) => ProbeLookup::Absent,
            Err(error) => ProbeLookup::Failed { reason: error.message },
        }
    }

    async fn exists(self, store: &dyn Store) -> Result<bool, StoreError> {
        match store.get(&self.name(), None).await {
            Ok(_) => Ok(true),
            Err(error) if error.kind == StoreErrorKind::NotFound => Ok(false),
            Err(error) => Err(error),
        }
    }
}

impl ProbeLookup {
    /// Encodes the result as the payload of a Restore response.
    pub fn encode(&self) -> Bytes {
        postcard::to_vec(self).expect("postcard can serialize every field").into()
    }

    /// Decodes the output of [`Self::encode`]. Malformed bytes count as a failed lookup.
    pub fn decode(bytes: &[u8]) -> Self {
        postcard::from_bytes(bytes)
            .unwrap_or_else(|_| Self::Failed { reason: "the response is malformed".to_owned() })
    }
}

impl<H: RestoreHost> RestoreCommand<'_, H> {
    /// Fails unless `home` is the store that the cluster uses, and differs from the source of a read-only restore.
    /// Call it just before the first write, so that a restore that is refused for another reason writes nothing.
    pub(super) async fn confirm_store<T: RestoreTarget>(
        &self,
        target: &T,
        home: &RestoreStore,
    ) -> Result<(), T::Error> {
        let probe = StoreProbe(self.random);
        self.request(home, "writing a probe object", home.store.put(&probe.name(), Vec::new())).await?;
        let result = Box::pin(self.check_probe(target, home, probe)).await;
        // A leftover probe is harmless, and a restore does not require the permission to delete.
        let _ = self.request(home, "deleting the probe object", home.store.delete(&probe.name())).await;
        result
    }

    async fn check_probe<T: RestoreTarget>(
        &self,
        target: &T,
        home: &RestoreStore,
        probe: StoreProbe,
    ) -> Result<(), T::Error> {
        let lookup = probe.exists(&*self.source.store);
        if self.params.is_read_only
            && self.request(self.source, "looking for the probe object", lookup).await?
        {
            return Err(RestoreError::SourceIsOwnStore { url: self.source.url.clone() }.into());
        }
        let deadline = self.host.now().mono + LOOKUP_WAIT_MAX;
        let failure = loop {
            match target.look_up_probe(probe).await? {
                // With a controller of an earlier release, the ownership marker is the only evidence.
                None | Some(ProbeLookup::Found) => return Ok(()),
                Some(ProbeLookup::Absent) => break None,
                Some(ProbeLookup::Failed { reason }) if self.host.now().mono >= deadline => {
                    break Some(reason);
                }
                Some(ProbeLookup::Failed { .. }) => self.host.sleep(POLL_INTERVAL).await,
            }
        };
        let cluster_url = target.summary().await?.store_url.unwrap_or_default();
        let error = match failure {
            Some(reason) => {
                let action = "the active controller's search for the probe object".to_owned();
                RestoreError::StoreRequest { action, url: cluster_url, reason }
            }
            None if self.params.is_read_only => RestoreError::OwnStoreUnreached { url: cluster_url },
            None => RestoreError::CopyOfStore {
                cluster_url,
                url: home.url.clone(),
                is_topic: self.params.topic.is_some(),
            },
        };
        Err(error.into())
    }
}
