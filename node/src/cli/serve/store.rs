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

/// How long the `ready` line waits for the node to learn whose the store is.
const CLAIM_TIME_MAX: Duration = Duration::from_secs(2);
const CLAIM_CHECK_INTERVAL: Duration = Duration::from_millis(10);

pub(super) fn opener() -> OpenStore {
    Arc::new(highwater_store::open)
}

/// What the store has said to the settings of the node's file, variables and flags.
pub(super) enum StoreCheck {
    /// There is no store, or it fails.
    Unknown,
    /// Nothing speaks against it.
    Works,
    /// The settings cannot be right, whatever the store would say.
    Refused(Box<StoreSettings>, StoreError),
}

impl StoreCheck {
    /// Wrong settings end a new node at once. A node with data serves its clients whatever the store does, and reports that later.
    /// It may have newer settings in its metadata, which go first: see [`StoreCheck::confirm`].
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
        // Only now: a URL that does not open may be a secret in the wrong place.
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
                let bucket = &node.shell().bucket;
                let is_unknown = || {
                    bucket.is_configured() && bucket.ownership().is_none() && node.image().supports_pointers()
                };
                let known = async {
                    while is_unknown() {
                        sleep(CLAIM_CHECK_INTERVAL).await;
                    }
                };
                let _ = timeout(CLAIM_TIME_MAX, known).await;
                Ok(())
            }
            _ => Ok(()),
        }
    }
}

/// Stops in order, so that the cluster still trusts the node's logs when it comes back with the right settings.
pub(super) async fn give_up(broker: Broker, refusal: CliError) -> CliError {
    if let Err(error) = broker.shutdown().await {
        tracing::warn!("not everything was closed in order, the next start recovers: {error}");
    }
    refusal
}

/// Whether the settings lead to a store that a cluster uses. If that refuses a write, it is the store that has a fault.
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
