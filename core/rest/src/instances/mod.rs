//! Consumer instances of version 2: what their requests say, how far each has read, and the answers.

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
