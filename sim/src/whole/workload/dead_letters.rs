//! Reads the dead-letter topic of a share group.

use super::admin;
use super::reading::read_from;
use super::share_group::record_position;
use crate::shared::check::sharing::RecordPosition;
use crate::whole::client::{SimClient, TopicInfo};
use highwater_core::share::parse_origin;
use highwater_core::sorted::{SortedMap, SortedSet};

/// An incremental reader of a share group's dead-letter topic. It collects the partition and offset of the
/// original record of each dead letter.
#[derive(Debug)]
pub(super) struct DeadLetterReader {
    topic: &'static str,
    positions: SortedMap<i32, i64>,
    /// The partition and offset of the original record of each dead letter read so far.
    pub(super) origins: SortedSet<RecordPosition>,
}

impl DeadLetterReader {
    pub(super) const fn new(topic: &'static str) -> Self {
        Self { topic, positions: SortedMap::new(), origins: SortedSet::new() }
    }

    /// Reads the dead letters written since the last call, and adds the partition and offset of each original
    /// record to `origins`. All original records must belong to the topic `source`. Returns `None` if the
    /// dead-letter topic does not exist or a request receives no response.
    pub(super) async fn read(&mut self, client: &mut SimClient, source: &TopicInfo) -> Option<()> {
        let topic = admin::find_topic(client, self.topic).await?;
        for partition in 0..topic.partitions {
            let position = self.positions.entry(partition).or_default();
            loop {
                let fetched = read_from(client, &topic, partition, *position).await?;
                let Some(last) = fetched.records.last() else { break };
                *position = last.offset.0 + 1;
                let new_origins = fetched.records.iter().filter_map(|record| parse_origin(&record.headers));
                self.origins.extend(
                    new_origins
                        .map(|(origin, _)| record_position(source, origin.partition.0, origin.offset.0)),
                );
            }
        }
        Some(())
    }
}
