//! Consumer instances of version 2 of the REST API: request parsing, consumption progress, and response bodies.

pub mod fencing;
mod fields;
mod numbering;
mod order;
mod progress;
mod requests;
mod responses;
mod settings;

pub use fields::check_body_size;
pub use order::PollDecision;
pub use progress::{DeliveryOutcome, InstanceProgress, PartitionProgress};
pub use requests::{InstanceCommand, NamedOffset, NamedPartition, PollLimits, SeekTarget, TopicSubscription};
pub use responses::{assignment_json, created_json, offsets_json, subscription_json};
pub use settings::{InstanceSettings, OffsetReset, check_name};
