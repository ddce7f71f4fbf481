//! Reads the dead-letter topic of a share group.

use super::admin;
use super::reading::read_from;
use super::sharing::place;
use crate::shared::check::sharing::Place;
use crate::whole::client::{Client, TopicInfo};
use highwater_core::share::origin_of;
use highwater_core::sorted::{SortedMap, SortedSet};

/// An incremental reader of a dead-letter topic, which collects the origins of the dead letters.
#[derive(Debug)]
pub(super) struct Letters {
    topic: &'static str,
    positions: SortedMap<i32, i64>,
    /// The partition and offset of the original record of each dead letter read so far.
    pub(super) about: SortedSet<Place>,
}

impl Letters {
    pub(super) const fn of(topic: &'static str) -> Self {
        Self { topic, positions: SortedMap::new(), about: SortedSet::new() }
    }

    /// Reads the new dead letters and adds their origins to `origins`. All dead letters must originate from the
    /// topic `source`.
    pub(super) async fn read(&mut self, client: &mut Client, source: &TopicInfo) -> Option<()> {
        let topic = admin::look_up(client, self.topic).await?;
        for partition in 0..topic.partitions {
            let at = self.positions.entry(partition).or_default();
            loop {
                let read = read_from(client, &topic, partition, *at).await?;
                let Some(last) = read.records.last() else { break };
                *at = last.offset.0 + 1;
                let origins = read.records.iter().filter_map(|record| origin_of(&record.headers));
                self.about.extend(origins.map(|(from, _)| place(source, from.partition.0, from.offset.0)));
            }
        }
        Some(())
    }
}
