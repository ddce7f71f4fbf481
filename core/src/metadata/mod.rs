//! The cluster's metadata (topics, brokers, settings, quotas and producer ids) and the controller that changes
//! it.
//!
//! A [`Controller`] plans each change: from a request and the latest metadata, it produces [`Record`]s and a
//! reply. The records are appended to the metadata log. Once they are committed, every node replays them into
//! its [`MetadataImage`], and the reply is sent. Only replay changes an image, so all nodes converge on the
//! same image.
//!
//! Functions such as [`describe_metadata`] build responses from a committed image and change nothing.
//!
//! [`crate::quorum`] commits the records. Neither planning nor replay depends on how it does so.

mod agreement;
mod controller;
mod cow_map;
mod describe;
mod difference;
mod directory_generation;
mod disks;
mod durability;
mod evidence;
mod failures;
mod features;
mod following;
mod healing;
mod image;
mod mirror_sources;
mod mirror_stop;
mod mirrors;
pub mod peer;
mod placement;
mod records;
pub mod rescue;
pub mod restoration;
mod store_lease;
pub mod strays;
mod topic_defaults;
pub(crate) mod topic_name;
pub mod voting;

pub use agreement::{OverriddenSetting, UpheldSetting, announce_settings};
pub(crate) use controller::drained_brokers;
pub use controller::{
    AlteredPartitions, BrokerRegistrationAttempt, BrokerSessions, CommittedMetadata, Controller,
    ElectionPreview, ExpiredSession, Plan, PlanContext, PreviewElections, ProducerIdBlock, RetentionFloor,
    SessionLimits, TokenContext, TokenExpiryChange, describe_reassignments, leader_imbalance,
    preview_elections, resource_type,
};
pub use cow_map::CowMap;
pub use describe::{
    DescribeContext, MetadataLookup, describe_client_quotas, describe_cluster, describe_configs,
    describe_metadata, describe_partitions_page, list_config_resources,
};
pub use directory_generation::{DirectoryAge, announce_directory_generation};
pub use disks::DiskFault;
pub use evidence::{AbsentCopy, ElectionEvidence, NewerCopy, ReportedLog, UNCLEAN_START};
pub use features::{
    FORMAT_FEATURE, FORMAT_MIRRORS, FORMAT_NEWEST, FORMAT_REDUNDANCY, FORMAT_REPLICA_HEALTH, FORMAT_SCHEMAS,
    FORMAT_SECURITY, FORMAT_TIERING,
};
pub use following::{MetadataChanges, ReplicaHost};
pub use healing::{HealingImage, HealingMark, HealingRecord, MoveReason};
pub use image::{MetadataImage, Topic};
pub use mirror_sources::{
    CommitOrigin, MigratedTopic, SavedOffsets, SavedOffsetsKey, SavedOffsetsState, SourceHistory,
    SourceRecord,
};
pub use mirror_stop::MirrorStop;
pub use mirrors::{
    CopiedRule, Mirror, MirrorOptions, MirrorPhase, MirrorRecord, MirrorRole, MirrorTopic, MirrorTruncation,
    MirrorsImage, MissedOffsets, OffsetConflict, OffsetConflicts, SettingRule, ValueOwner, is_lower_limit,
};
pub(crate) use placement::AUTO_REPLICATION_FACTOR_MAX;
pub use placement::cap_replication_factor;
pub use records::{
    BrokerRegistration, BrokerState, ConfigResource, Endpoint, FeatureRange, PartitionState, QuotaEntity,
    Record, RecordError,
};
pub use store_lease::{CHECKS_ACLS, DENIES_WITHOUT_ACL, HAS_STORE, StoreLease};
pub use topic_defaults::announce_topic_defaults;
pub use topic_name::{
    InvalidTopicName, METADATA_TOPIC, REDRIVES_TOPIC, is_internal, is_read_only,
    validate as validate_topic_name,
};
