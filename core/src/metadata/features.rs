//! The feature levels that determine which record types a cluster's metadata log may contain (KIP-584).
//!
//! A node cannot continue if it encounters an unknown record type. A new record type is therefore written only
//! after the cluster has finalized a level of [`FORMAT_FEATURE`] that includes it. A new cluster starts at the
//! newest level. In an upgraded cluster, the operator raises the level with UpdateFeatures once every node runs
//! the new release. After that, older releases cannot join, and the level cannot be lowered, because the log
//! may contain the new records.
//!
//! This feature is separate from `metadata.version`. Kafka defines that feature's levels, tools display them as
//! Kafka releases, and Highwater releases that predate this feature reset it to their own level whenever they
//! are elected.

/// The name of the feature whose level selects the format of the metadata log.
pub const FORMAT_FEATURE: &str = "highwater.metadata.version";

/// The first metadata format level in which brokers report failed replica logs.
pub const FORMAT_REPLICA_HEALTH: i16 = 1;

/// The first metadata format level that supports [client metrics
/// settings](super::ConfigResource::ClientMetrics).
pub(crate) const FORMAT_CLIENT_METRICS: i16 = 2;

/// The first metadata format level that supports [ACLs, SCRAM credentials and delegation
/// tokens](crate::security::SecurityMetadata).
pub const FORMAT_SECURITY: i16 = 3;

/// The first metadata format level that supports the [schema registry](crate::coordinator::schemas). An older
/// node would lead the registry's topic without running its coordinator.
pub const FORMAT_SCHEMAS: i16 = 4;

/// The first metadata format level that supports [tiered storage](crate::tier), in which the metadata points to
/// each partition's manifest, the list of its data in the object store.
pub const FORMAT_TIERING: i16 = 5;

/// The first metadata format level that supports [mirrors](super::MirrorsImage) of other clusters.
pub const FORMAT_MIRRORS: i16 = 6;

/// The first metadata format level in which brokers report [disk faults](super::DiskFault).
pub(crate) const FORMAT_DISK_HEALTH: i16 = 7;

/// The first metadata format level in which the schema registry never reuses an id after an unclean election.
pub(crate) const FORMAT_SCHEMA_LOSSES: i16 = 7;

/// The first metadata format level in which a cluster needs a [lease](super::StoreLease) to write to the object
/// store that it uses for tiered storage. From this level, brokers also accept requests to upload their logs,
/// to bring a backup up to date.
pub(crate) const FORMAT_STORE_LEASE: i16 = 7;

/// The first metadata format level in which mirrors have [options](super::MirrorOptions), and brokers report
/// group offsets to the controller.
pub(crate) const FORMAT_MIRROR_OPTIONS: i16 = 7;

/// The metadata format level from which a broker understands
/// [`FrameKind::Call`](crate::transport::FrameKind::Call), a request forwarded from another node's HTTP port.
/// It suffices that the broker supports this level; the level need not be finalized.
const FORMAT_CALLS: i16 = 7;

/// The metadata format level from which a broker's HTTP port accepts the incarnation in a consumer instance's
/// URL, and ends each poll within 30 seconds. The level need not be finalized.
const FORMAT_INSTANCE_INCARNATIONS: i16 = 8;

/// The first metadata format level in which the cluster compares copies before it discards one, and in which
/// the controller restores the redundancy of voters and replicas.
pub const FORMAT_REDUNDANCY: i16 = 8;

/// The first metadata format level that records for which topics nobody has chosen a replication factor.
pub(crate) const FORMAT_DEFAULT_FACTORS: i16 = 9;

/// The newest metadata format level that this release supports.
pub const FORMAT_NEWEST: i16 = FORMAT_DEFAULT_FACTORS;

impl super::MetadataImage {
    /// Whether the cluster has finalized [`FORMAT_REDUNDANCY`], so that every node can decode the records and
    /// requests of that level.
    pub fn supports_redundancy(&self) -> bool {
        self.feature_level(FORMAT_FEATURE) >= FORMAT_REDUNDANCY
    }
}

impl super::BrokerRegistration {
    /// Whether the broker accepts requests that other nodes forward from their HTTP ports. A broker of an older
    /// release would close the inter-node connection on receiving one.
    pub fn supports_calls(&self) -> bool {
        self.supports_format(FORMAT_CALLS)
    }

    /// Whether the broker's HTTP port accepts the incarnation in a consumer instance's URL.
    pub fn supports_instance_incarnations(&self) -> bool {
        self.supports_format(FORMAT_INSTANCE_INCARNATIONS)
    }

    fn supports_format(&self, level: i16) -> bool {
        self.features.iter().any(|range| range.name == FORMAT_FEATURE && range.max >= level)
    }
}
