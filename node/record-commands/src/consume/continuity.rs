//! Notices when a log changes under its reader: its topic is created anew, or records are deleted before they are read.

use highwater_client::Consumer;
use highwater_core::client::producer::Lane;
use highwater_core::ids::Offset;
use highwater_core::sorted::SortedMap;
use highwater_operations::CliError;
use highwater_operations::client::{Client, Route};
use highwater_operations::offsets::{self, Place};
use highwater_protocol::Uuid;
use std::ops::Range;
use std::time::Duration;
use tokio::time::timeout;

/// How long a topic's id is asked for. The next poll waits for a topic that is gone.
const ASKING_MAX: Duration = Duration::from_secs(1);

pub(super) struct Continuity {
    cluster: Client,
    /// The topics to which the consumer's positions belong.
    ids: Vec<(String, Uuid)>,
    /// Those from before the last poll.
    positions: SortedMap<Lane, Offset>,
}

impl Continuity {
    pub(super) async fn new(cluster: &Client, topics: &[String]) -> Result<Self, CliError> {
        let mut ids = Vec::new();
        for name in topics {
            let topic = cluster.topic(name).await.map_err(|error| CliError::of_topic(name, &error))?;
            ids.push((name.clone(), topic.id));
        }
        Ok(Self { cluster: cluster.clone(), ids, positions: SortedMap::new() })
    }

    /// The names that belong to another topic than at the last call. It costs no request while the consumer's metadata hold.
    pub(super) async fn recreated(&mut self) -> Vec<String> {
        let mut recreated = Vec::new();
        for (name, id) in &mut self.ids {
            if let Ok(Ok(topic)) = timeout(ASKING_MAX, self.cluster.topic(name)).await
                && topic.id != *id
            {
                *id = topic.id;
                recreated.push(name.clone());
            }
        }
        recreated
    }

    pub(super) fn before_poll(&mut self, consumer: &Consumer<Route>) {
        self.positions = consumer.positions().filter_map(|(lane, at)| Some((lane.clone(), at?))).collect();
    }

    /// The offsets that the last poll has found deleted. The consumer forgets a position that is outside of the log.
    pub(super) async fn deleted(
        &self,
        consumer: &Consumer<Route>,
    ) -> Result<Vec<(Lane, Range<Offset>)>, CliError> {
        let mut deleted = Vec::new();
        for (lane, _) in consumer.positions().filter(|(_, at)| at.is_none()) {
            let Some(&first) = self.positions.get(lane) else { continue };
            let place = Place::new(&lane.topic, lane.partition.0);
            let starts = offsets::list(&self.cluster, &[place], offsets::EARLIEST).await?;
            deleted.extend(starts.values().map(|start| (lane.clone(), first..Offset(*start))));
        }
        Ok(deleted)
    }
}
