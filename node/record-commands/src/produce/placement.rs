//! Detects a dump that is loaded into a topic with more partitions than its source.
//!
//! A dump does not record the partition count. A key outside its murmur2 partition is weak evidence, because the
//! source's producers may use another hash. So the check also requires that the dump never uses the last partition.

use highwater_command_support::output::count;
use highwater_core::client::partitioner::partition_for_key;
use highwater_operations::CliError;

/// Compares the dumped partition numbers with the partitions that a producer would choose in the target topic.
pub(super) struct PlacementCheck {
    partitions: i32,
    highest_partition: i32,
    misplaced_records: u64,
}

impl PlacementCheck {
    pub(super) fn new(partitions: usize) -> Self {
        Self {
            partitions: i32::try_from(partitions).unwrap_or(i32::MAX),
            highest_partition: 0,
            misplaced_records: 0,
        }
    }

    /// Counts a record that keeps its dumped `partition`, which must exist in the target topic.
    pub(super) fn observe(&mut self, key: Option<&[u8]>, partition: i32) {
        self.highest_partition = self.highest_partition.max(partition);
        let is_misplaced = key.is_some_and(|key| partition_for_key(key, self.partitions).0 != partition);
        self.misplaced_records += u64::from(is_misplaced);
    }

    pub(super) fn check(&self, topic: &str) -> Result<(), CliError> {
        let Self { partitions, highest_partition, misplaced_records } = *self;
        if misplaced_records == 0 || highest_partition + 1 == partitions {
            return Ok(());
        }
        let misplaced = count(misplaced_records, "record", "records");
        Err(CliError::new(format!(
            "keys may be split over two partitions: {topic} has {partitions} partitions, but the input uses none \
             above partition {highest_partition}\n  \
             Kafka's default partitioner would choose another partition for {misplaced}\n  \
             if the dumped topic has another partition count, load into an empty topic with --repartition; otherwise \
             --force accepts this"
        )))
    }
}
