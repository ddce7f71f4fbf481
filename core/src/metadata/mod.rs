//! The cluster's metadata (topics, brokers, settings, quotas and producer ids) and the controller that changes
//! it.
//!
//! A [`Controller`] plans each change: from a request and the latest metadata, it produces [`Record`]s and a
//! reply. The records are appended to the metadata log. Once they are committed, every node replays them into
//! its [`MetadataImage`], and the reply is sent. Only replay changes an image, so all nodes converge on the
//! same image.
//!
//! Functions such as [`answer_metadata`] build responses from a committed image and change nothing.
//!
//! [`crate::quorum`] commits the records. Neither planning nor replay depends on how it does so.

mod agreement;
mod answer;
mod controller;
mod cow_map;
mod difference;
mod disks;
mod failures;
mod features;
mod following;
mod image;
mod mirror_stop;
mod mirrors;
pub mod peer;
mod placement;
mod records;
pub mod rescue;
pub mod restoration;
mod store_lease;
pub(crate) mod topic_name;
pub mod voting;

pub use agreement::{Overruled, announce_settings};
pub use answer::{
    Asker, MetadataAnswer, answer_client_quotas, answer_cluster, answer_config_resources, answer_configs,
    answer_metadata, answer_topic_partitions,
};
pub use controller::{
    AlteredPartitions, Committed, Controller, Expired, Plan, PlanContext, ProducerIdBlock, Registration,
    SessionLimits, Sessions, TokenChange, TokenContext, answer_reassignments, leader_imbalance,
    resource_type,
};
pub use cow_map::CowMap;
pub use disks::DiskFault;
pub use features::{
    FORMAT_FEATURE, FORMAT_MIRRORS, FORMAT_NEWEST, FORMAT_REPLICA_HEALTH, FORMAT_SCHEMAS, FORMAT_SECURITY,
    FORMAT_TIERING,
};
pub use following::{Changes, Replicas};
pub use image::{MetadataImage, Topic};
pub use mirror_stop::MirrorStop;
pub use mirrors::{
    CopiedRule, Doubt, Doubts, Mirror, MirrorCut, MirrorOptions, MirrorPhase, MirrorRecord, MirrorRole,
    MirrorTopic, Mirrors, MissedOffsets, SettingRule, ValueOwner, keeps_less,
};
pub use records::{
    BrokerRegistration, BrokerState, ConfigResource, Endpoint, FeatureRange, PartitionState, QuotaEntity,
    Record, RecordError,
};
pub use store_lease::{CHECKS_ACLS, HAS_STORE, StoreLease};
pub use topic_name::{
    InvalidTopicName, METADATA_TOPIC, REDRIVES_TOPIC, is_closed, is_internal, validate as validate_topic_name,
};
