//! Where `highwater group reset-offsets` moves a group to.

use super::offsets_file;
use clap::Args;
use highwater_core::time::Timestamp;
use highwater_input::{datetime, number};
use highwater_operations::CliError;
use highwater_operations::groups::destination::Destination;
use std::path::PathBuf;

/// The flags that select the target of a reset.
#[derive(Debug, Args)]
pub(super) struct TargetArgs {
    /// Move to the first record of each partition
    #[arg(long, group = "target")]
    to_earliest: bool,
    /// Move to the end of each partition, so that the group reads only new records
    #[arg(long, group = "target")]
    to_latest: bool,
    /// Keep the committed offsets. If the group has no committed offset for a partition, move to the end of that
    /// partition
    #[arg(long, group = "target")]
    to_current: bool,
    /// Move to this offset
    #[arg(long, value_name = "OFFSET", group = "target", value_parser = number::parse_offset)]
    to_offset: Option<i64>,
    /// Move to the first record at or after this time, such as 2026-11-22T19:30:00Z, '1h ago' or @1763840000
    #[arg(long, value_name = "TIME", group = "target", allow_hyphen_values = true, value_parser = datetime::parse)]
    to_datetime: Option<Timestamp>,
    /// Move to the first record that is no older than this duration, such as 1h or P1DT2H (ISO 8601 for 1 day and 2
    /// hours)
    #[arg(long, value_name = "DURATION", group = "target", value_parser = datetime::parse_ago)]
    by_duration: Option<Timestamp>,
    /// Move forward by N records, or backward if N is negative
    #[arg(long, value_name = "N", group = "target", allow_hyphen_values = true, value_parser = number::parse_integer)]
    shift_by: Option<i64>,
    /// Move to the offsets in this file. Each line has the form TOPIC,PARTITION,OFFSET, as in the output of --export
    #[arg(long, value_name = "FILE", groups = ["target", "scope"])]
    from_file: Option<PathBuf>,
}

impl TargetArgs {
    /// Converts the target flag. clap ensures that exactly one is set.
    pub(super) fn destination(&self, group: &str) -> Result<Destination, CliError> {
        Ok(if let Some(path) = &self.from_file {
            Destination::Listed(offsets_file::read(path, group)?)
        } else if let Some(time) = self.to_datetime.or(self.by_duration) {
            Destination::Time(time)
        } else if let Some(offset) = self.to_offset {
            Destination::Offset(offset)
        } else if let Some(records) = self.shift_by {
            Destination::Shift(records)
        } else if self.to_earliest {
            Destination::Earliest
        } else if self.to_latest {
            Destination::Latest
        } else {
            assert!(self.to_current, "a target is required");
            Destination::Current
        })
    }
}
