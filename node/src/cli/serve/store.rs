//! The object store of `highwater serve`: tried before the node starts.

use highwater_broker::broker::Broker;
use highwater_broker::config::NodeConfig;
use highwater_broker::node::Node;
use highwater_broker::tiering::OpenStore;
use highwater_core::config::StoreSettings;
use highwater_operations::CliError;
use highwater_tier::store::{Store, StoreError, StoreErrorKind};
use highwater_tier::{ownership, probe};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// How long the `ready` line waits for the node to learn which cluster owns the store.
const OWNERSHIP_TIMEOUT: Duration = Duration::from_secs(2);
const OWNERSHIP_POLL_INTERVAL: Duration = Duration::from_millis(10);

pub(super) fn opener() -> OpenStore {
    Arc::new(highwater_store::open)
}

/// The result of checking the object store with the node's static settings (file, variables and flags).
pub(super) enum StoreCheck {
    /// There is no store, or it fails.
    Unknown,
    /// The check found no problem.
    Works,
    /// The settings are invalid, regardless of the store's state.
    Refused(Box<StoreSettings>, StoreError),
}

impl StoreCheck {
    /// Invalid settings stop a new node immediately. A node with data serves clients even if the store fails, and
    /// reports that later. Newer settings in its metadata take precedence: see [`StoreCheck::confirm`].
    pub(super) async fn run(config: &NodeConfig, is_new_node: bool) -> Result<Self, CliError> {
        let Some(settings) = &config.broker.tiering.store else { return Ok(Self::Unknown) };
        let store = match highwater_store::open(settings) {
            Ok(store) if is_new_node => store,
            Ok(_) => return Ok(Self::Works),
            Err(error) if is_new_node => return Err(refusal(&error)),
            Err(error) => {
                tracing::warn!(
                    "this node's own settings name no object store, so it ends unless the cluster has newer ones: {error}"
                );
                return Ok(Self::Refused(Box::new(settings.clone()), error));
            }
        };
        // Log the URL only after it has opened, because an invalid one may be a misplaced secret.
        tracing::info!(url = settings.url, "checking the object store");
        let Err(error) = try_store(&*store).await else { return Ok(Self::Works) };
        if error.kind == StoreErrorKind::Rejected && !is_in_use(&*store).await {
            return Err(refusal(&error));
        }
        tracing::warn!("the object store fails, and the node starts without it: {error}");
        Ok(Self::Unknown)
    }

    /// Once the node has current metadata: fails if the refused settings are those in force.
    pub(super) async fn confirm(&self, node: &Node) -> Result<(), CliError> {
        match self {
            Self::Refused(settings, error)
                if node.broker_config().tiering.store.as_ref() == Some(settings) =>
            {
                Err(refusal(error))
            }
            Self::Works => {
                // A script's first command after `ready` may be a tiered topic, which another cluster's store refuses.
                let bucket = node.bucket();
                let is_unknown = || {
                    bucket.is_configured() && bucket.ownership().is_none() && node.image().supports_pointers()
                };
                let known = async {
                    while is_unknown() {
                        sleep(OWNERSHIP_POLL_INTERVAL).await;
                    }
                };
                let _ = timeout(OWNERSHIP_TIMEOUT, known).await;
                Ok(())
            }
            _ => Ok(()),
        }
    }
}

/// Shuts down cleanly, so that the cluster still trusts the node's logs when it restarts with valid settings.
pub(super) async fn give_up(broker: Broker, refusal: CliError) -> CliError {
    if let Err(error) = broker.shutdown().await {
        tracing::warn!("not everything was closed in order, the next start recovers: {error}");
    }
    refusal
}

/// Whether a cluster already uses this store. If so, a rejected write indicates a faulty store, not wrong settings.
async fn is_in_use(store: &dyn Store) -> bool {
    matches!(timeout(probe::PROBE_TIMEOUT, ownership::newest(store, None)).await, Ok(Ok(Some(_))))
}

async fn try_store(store: &dyn Store) -> Result<(), StoreError> {
    timeout(probe::PROBE_TIMEOUT, probe::check_access(store)).await.unwrap_or_else(|_| {
        let message = format!("it did not answer within {} s", probe::PROBE_TIMEOUT.as_secs());
        Err(StoreError::new(StoreErrorKind::Unavailable, message))
    })
}

fn refusal(error: &StoreError) -> CliError {
    CliError::usage(format!("the object store cannot be used: {error}"))
}
