//! Compatibility wrappers for looking up offsets by timestamp, which return the error type of release 7e67183.

use super::{ClientError, Cluster, Dial};
use highwater_client::offsets as current;
use highwater_client::{Lane, Timestamp};
use std::collections::BTreeMap;

pub use current::{EARLIEST, FoundOffset, LATEST};

/// The result of an offset lookup for several partitions.
#[derive(Debug, Default)]
pub struct FoundOffsets {
    /// The offset found for each partition whose lookup succeeded.
    pub offsets: BTreeMap<Lane, FoundOffset>,
    /// The error that explains why other partitions are missing from `offsets`, or `None` if no lookup failed.
    pub failed: Option<ClientError>,
}

/// Looks up the offset of the first record of `partition` at or after `timestamp`, which may also be `EARLIEST`
/// or `LATEST`. See [`highwater_client::offsets::list`].
pub async fn list<D: Dial>(
    cluster: &Cluster<D>,
    partition: &Lane,
    timestamp: Timestamp,
) -> Result<FoundOffset, ClientError> {
    Ok(current::list(&cluster.0, partition, timestamp).await?)
}

/// Looks up the offset for `timestamp` in each of `partitions`, with one ListOffsets request to each leader.
/// The result omits the partitions whose lookup failed. See [`highwater_client::offsets::list_all`].
pub async fn list_all<'a, D: Dial>(
    cluster: &Cluster<D>,
    partitions: impl IntoIterator<Item = &'a Lane>,
    timestamp: Timestamp,
) -> Result<FoundOffsets, ClientError> {
    let found = current::list_all(&cluster.0, partitions, timestamp).await?;
    Ok(FoundOffsets { offsets: found.offsets, failed: found.failed.map(ClientError::from) })
}
