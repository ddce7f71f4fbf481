//! The settings of brokers, topics, groups and client metrics: which there are, what is set, and which value applies.
//!
//! The module has three layers, and each can be used without the next:
//!
//! - *Definitions* are data: the name, type, default, limits and description of every setting, in `tables/`.
//! - [`Layers`] finds the value that applies, from a topic's own setting down to the default, and says who set it.
//! - [`TopicConfig`] and [`BrokerConfig`] hold these values in the types that the rest of the code works with.
//!
//! It reads no files and no environment variables: the `node` crate does. `docs/configuration.md` is generated from
//! the definitions.

pub(crate) mod agreed;
mod assigned;
mod broker;
mod client_match;
mod definition;
mod layers;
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

pub use assigned::AssignedGroupConfig;
pub use broker::{
    BrokerConfig, GroupLimits, LISTENER_LIMITS, ListenerLimits, OffsetsConfig, QuotaWindow,
    TransactionsConfig, UpkeepConfig,
};
pub use definition::{Class, Definition, Importance, Kind, Update, Valid};
pub use layers::{ConfigMap, ConfigSource, Layers, Synonym, Value};
pub(crate) use layers::{client_metrics, client_metrics_synonyms};
pub use schema::{BROKER, CLIENT_METRICS, GROUP, Schema, TOPIC, UnknownName};
pub use share::{ShareBegin, ShareGroupConfig, ShareLimits};
pub use synonyms::{Convert, SynonymOf, broker_synonyms, group_synonym, topic_synonyms};
pub use throttled::ThrottledReplicas;
pub use tiering::{StoreSettings, TieringConfig};
pub use topic::{CleanupPolicy, InvalidTopicConfig, TopicConfig, validate_topic};
pub use topic_tiering::TopicTiering;
pub(crate) use topic_tiering::validate_topic_tiering;
pub(crate) use value::parse_boolean;
pub use value::{InvalidValue, list, parse_long};
