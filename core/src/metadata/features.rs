//! Which kinds of records the metadata log of a cluster may hold (KIP-584).
//!
//! A node cannot go on when it meets a kind of record that it does not know. So a kind that is new in a release is
//! written only after the cluster has finalized a level of [`FORMAT_FEATURE`] that includes it. A new cluster begins
//! with the newest level. In an upgraded one the operator raises it (UpdateFeatures) when every node runs the new
//! release. After that, older releases cannot join, and there is no way back, because the log may hold the new
//! records.
//!
//! This is not `metadata.version`. The levels of that feature are Kafka's, tools show them as releases of Kafka, and
//! our own releases before this feature set it to their level whenever they are elected.

/// The feature whose levels are told here.
pub const FORMAT_FEATURE: &str = "highwater.metadata.version";

/// The level from which on it is told that a replica's log failed.
pub const FORMAT_REPLICA_HEALTH: i16 = 1;

/// The level from which on there are settings of [clients' metrics](super::ConfigResource::ClientMetrics).
pub(crate) const FORMAT_CLIENT_METRICS: i16 = 2;

/// The level from which on there are [ACLs, SCRAM credentials and delegation tokens](crate::security::Security).
pub const FORMAT_SECURITY: i16 = 3;

/// The level from which on there is a [schema registry](crate::coordinator::schemas). An older node would lead its topic without it.
pub const FORMAT_SCHEMAS: i16 = 4;

/// The level from which on partitions have [pointers into an object store](crate::tier).
pub const FORMAT_TIERING: i16 = 5;

/// The level from which on there are [mirrors](super::Mirrors) of other clusters.
pub const FORMAT_MIRRORS: i16 = 6;

/// The level from which on brokers report [faults of their disks](super::DiskFault).
pub(crate) const FORMAT_DISK_HEALTH: i16 = 7;

/// The level from which on the schema registry gives no id twice after an unclean election.
pub(crate) const FORMAT_SCHEMA_LOSSES: i16 = 7;

/// The level from which on a cluster holds a [lease](super::StoreLease) on its object store, and brokers upload on request.
pub(crate) const FORMAT_STORE_LEASE: i16 = 7;

/// The level from which on mirrors have [options](super::MirrorOptions), and brokers tell the controller the offsets of groups.
pub(crate) const FORMAT_MIRROR_OPTIONS: i16 = 7;

/// Brokers that support this level know [`FrameKind::Call`](crate::transport::FrameKind::Call), whatever level is finalized.
const FORMAT_CALLS: i16 = 7;

/// The newest level that this release knows.
pub const FORMAT_NEWEST: i16 = FORMAT_DISK_HEALTH;

impl super::BrokerRegistration {
    /// Whether it takes calls between HTTP ports. An older release would close the link.
    pub fn takes_calls(&self) -> bool {
        self.features.iter().any(|range| range.name == FORMAT_FEATURE && range.max >= FORMAT_CALLS)
    }
}
