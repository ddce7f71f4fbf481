//! Finds the partitions whose leader does not respond, so that a read can continue with the others.

use super::RecordReader;
use highwater_client::Lane;
use highwater_cluster_client::offsets::LATEST;
use highwater_core::replica::Isolation;
use highwater_core::sorted::{SortedMap, SortedSet};
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::timeout;

const PROBE_TIMEOUT: Duration = Duration::from_secs(4);

impl RecordReader {
    /// Probes the leaders of `partitions` concurrently, and returns the partitions of those that fail.
    ///
    /// Returns nothing unless another leader responds: a failure of all leaders is the read's own error to report.
    pub async fn unreachable_partitions(&self, partitions: &[Lane]) -> SortedSet<Lane> {
        let groups = timeout(PROBE_TIMEOUT, self.group_by_leader(partitions)).await.unwrap_or_default();
        if groups.len() < 2 {
            return SortedSet::new();
        }
        let mut probes = JoinSet::new();
        for group in groups {
            let reader = self.clone();
            probes.spawn(async move {
                let request = reader.list_offsets(&group, LATEST, Isolation::ReadUncommitted);
                let has_responded = matches!(timeout(PROBE_TIMEOUT, request).await, Ok(Ok(_)));
                if has_responded { Vec::new() } else { group }
            });
        }
        let unreachable: SortedSet<Lane> = probes.join_all().await.into_iter().flatten().collect();
        if unreachable.len() == partitions.len() { SortedSet::new() } else { unreachable }
    }

    /// The partitions without a known leader form one group.
    async fn group_by_leader(&self, partitions: &[Lane]) -> Vec<Vec<Lane>> {
        let mut groups: SortedMap<_, Vec<Lane>> = SortedMap::new();
        for name in partitions {
            let leader = self.client.topic(&name.topic).await.and_then(|topic| topic.leader(name.partition));
            groups.entry(leader.ok().map(|(broker, _)| broker)).or_default().push(name.clone());
        }
        groups.into_values().collect()
    }
}
