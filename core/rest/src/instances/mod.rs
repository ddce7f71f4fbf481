//! Consumer instances of version 2 of the REST API: request parsing, consumption progress, and response bodies.

mod answers;
mod fields;
mod progress;
mod requests;
mod settings;

pub use answers::{assignment_json, created_json, offsets_json, subscription_json};
pub use fields::check_body_size;
pub use progress::{Cursor, Progress};
pub use requests::{Command, NamedOffset, NamedPartition, PollLimits, SeekTarget, Topics};
pub use settings::{OffsetReset, Settings, check_name};
