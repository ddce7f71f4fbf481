//! A reader of a share group's dead letters.

use super::admin;
use super::reading::read_from;
use super::sharing::place;
use crate::shared::check::sharing::Place;
use crate::whole::client::{Client, TopicInfo};
use highwater_core::share::origin_of;
use highwater_core::sorted::{SortedMap, SortedSet};

/// The letters read so far.
#[derive(Debug)]
pub(super) struct Letters {
    topic: &'static str,
    positions: SortedMap<i32, i64>,
    /// The records that they are about.
    pub(super) about: SortedSet<Place>,
}

impl Letters {
    pub(super) const fn of(topic: &'static str) -> Self {
        Self { topic, positions: SortedMap::new(), about: SortedSet::new() }
    }

    /// Reads the new letters. All are about records of `source`.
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
