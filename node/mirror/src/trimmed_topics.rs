//! Detects that the target has deleted records of a selected topic that another mirror has made writable.

use crate::status::REPORT_TIMEOUT;
use crate::{MirrorRun, MirrorService};
use highwater_core::ids::{BrokerId, Offset, TopicPartition};
use highwater_core::metadata::MetadataImage;
use highwater_core::sorted::SortedMap;
use highwater_mirror::error::SourceError;
use highwater_mirror::finding::MirrorFinding;
use highwater_mirror::message::{MirrorBrokerReply, MirrorBrokerRequest};
use highwater_mirror::promotion_points::{PromotionPoints, trimmed_records_finding};
use highwater_mirror::selection::TopicDecision;
use std::sync::Arc;

impl MirrorService {
    /// Compares the log start offsets of both clusters in the selected topics of other stages.
    pub(crate) async fn trimmed_topic_findings(
        self: &Arc<Self>,
        run: &MirrorRun,
    ) -> Result<Vec<MirrorFinding>, SourceError> {
        let (source, selection) = run.source()?;
        let image = self.host.image();
        let mut names = PromotionPoints::of_other_stages(&image, &run.name, selection).topics();
        names.retain(|name| selection.decide_topic(name, false) == TopicDecision::Copied);
        let starts = self.collect_log_starts(&image, &names).await;
        if starts.values().all(|start| *start == Some(Offset::ZERO)) {
            return Ok(Vec::new());
        }
        let logs = source.logs(&run.mirror.cluster_id, &names).await?;
        let topics = names.iter().filter_map(|name| image.topic(name));
        Ok(topics
            .filter_map(|topic| trimmed_records_finding(&image, &run.name, topic, &starts, &logs))
            .collect())
    }

    /// Asks the target's leaders for their log start offsets. `None` means that no leader has replied.
    async fn collect_log_starts(
        self: &Arc<Self>,
        image: &MetadataImage,
        topics: &[String],
    ) -> SortedMap<TopicPartition, Option<Offset>> {
        let mut starts = SortedMap::new();
        let mut by_leader: SortedMap<BrokerId, Vec<_>> = SortedMap::new();
        for topic in topics.iter().filter_map(|name| image.topic(name)) {
            for (&partition, state) in topic.partitions.iter() {
                // Below level 8, another broker may be unable to decode the request.
                if !image.supports_redundancy() && state.leader != Some(self.host.id()) {
                    continue;
                }
                let id = TopicPartition { topic_id: topic.id, partition };
                starts.insert(id, None);
                if let Some(leader) = state.leader {
                    by_leader.entry(leader).or_default().push(id);
                }
            }
        }
        let requests =
            Vec::from_iter(by_leader.into_iter().map(|(id, it)| (id, MirrorBrokerRequest::LogStarts(it))));
        for reply in self.send_requests(requests, REPORT_TIMEOUT).await {
            let Some(MirrorBrokerReply::LogStarts(found)) = reply else { continue };
            for (id, start) in found {
                starts.insert(id, Some(start));
            }
        }
        starts
    }
}
