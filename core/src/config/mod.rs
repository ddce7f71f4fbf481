//! The settings of brokers, topics, groups and client metrics: their definitions, their configured values, and
//! the resolution of the effective value.
//!
//! The module has three levels, and each can be used without the next:
//!
//! - *Definitions* are data: the name, type, default, valid values and description of every setting, in
//!   `tables/`.
//! - [`ConfigLayers`] resolves the effective value, from a topic's override down to the default, and reports
//!   the source of that value.
//! - [`TopicConfig`] and [`BrokerConfig`] expose the effective values as typed fields to the rest of the code.
//!
//! The module reads no files and no environment variables: the `node` crate does. `docs/configuration.md` is
//! generated from the definitions.

pub(crate) mod agreed;
mod assigned;
mod broker;
mod client_match;
mod definition;
mod healing;
mod layers;
pub(crate) mod min_isr;
pub mod properties;
mod schema;
mod share;
pub mod suggest;
mod synonyms;
mod tables;
mod throttled;
mod tiering;
mod topic;
mod topic_tiering;
mod value;

pub use agreed::MIN_INSYNC_REPLICAS;
pub use assigned::AssignedGroupConfig;
pub use broker::{
    BrokerConfig, GroupLimits, LISTENER_LIMITS, ListenerLimits, MaintenanceConfig, OffsetsConfig,
    QuotaWindow, TransactionsConfig,
};
pub use definition::{Importance, SettingDefinition, SettingType, SupportLevel, UpdateMode, ValidValues};
pub use healing::HealingConfig;
pub use layers::{ConfigLayers, ConfigMap, ConfigSource, ConfigSynonym, ResolvedValue};
pub(crate) use layers::{client_metrics, client_metrics_synonyms};
pub use min_isr::effective_min_isr;
pub use schema::{BROKER, CLIENT_METRICS, ConfigSchema, GROUP, TOPIC, UnknownSetting};
pub use share::{ShareGroupConfig, ShareLimits, ShareOffsetReset};
pub use synonyms::{BrokerSynonym, UnitConversion, broker_synonyms, group_synonym, topic_synonyms};
pub use throttled::ThrottledReplicas;
pub use tiering::{StoreSettings, TieringConfig};
pub use topic::{CleanupPolicy, InvalidTopicConfig, TopicConfig, validate_topic};
pub use topic_tiering::{REMOTE_COPY_DISABLE, REMOTE_STORAGE, TopicTieringConfig};
pub(crate) use topic_tiering::{fit_local_limits, validate_topic_tiering};
pub(crate) use value::parse_boolean;
pub use value::{InvalidSettingValue, parse_long, split_list};
