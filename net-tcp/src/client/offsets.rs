//! Offsets by time, with the errors of release 7e67183.

use super::{ClientError, Cluster, Dial};
use highwater_client::offsets as current;
use highwater_client::{Lane, Timestamp};
use std::collections::BTreeMap;

pub use current::{EARLIEST, FoundOffset, LATEST};

/// The offsets of several partitions.
#[derive(Debug, Default)]
pub struct FoundOffsets {
    /// Those that were found.
    pub offsets: BTreeMap<Lane, FoundOffset>,
    /// Why others are missing, if any are.
    pub failed: Option<ClientError>,
}

/// See [`highwater_client::offsets::list`].
pub async fn list<D: Dial>(
    cluster: &Cluster<D>,
    lane: &Lane,
    timestamp: Timestamp,
) -> Result<FoundOffset, ClientError> {
    Ok(current::list(&cluster.0, lane, timestamp).await?)
}

/// See [`highwater_client::offsets::list_all`].
pub async fn list_all<'a, D: Dial>(
    cluster: &Cluster<D>,
    lanes: impl IntoIterator<Item = &'a Lane>,
    timestamp: Timestamp,
) -> Result<FoundOffsets, ClientError> {
    let found = current::list_all(&cluster.0, lanes, timestamp).await?;
    Ok(FoundOffsets { offsets: found.offsets, failed: found.failed.map(ClientError::from) })
}
