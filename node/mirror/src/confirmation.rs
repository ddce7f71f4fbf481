//! Reads the batches that [`highwater_mirror::confirmation`] compares before a deletion, and in migrated topics.

use crate::source::SourceClient;
use crate::{MirrorRun, MirrorService};
use futures_util::future::join_all;
use highwater_core::batch::BatchHeader;
use highwater_core::ids::{BrokerId, Offset, TopicPartition};
use highwater_core::sorted::SortedMap;
use highwater_mirror::confirmation::{
    ContentCheck, ContentMismatch, content_finding, last_batch_in, migrated_topics, plan_checks,
};
use highwater_mirror::copy::BatchFingerprint;
use highwater_mirror::deletion::SourceLogs;
use highwater_mirror::error::SourceError;
use highwater_mirror::finding::MirrorFinding;
use highwater_mirror::message::{MirrorBrokerReply, MirrorBrokerRequest};
use highwater_mirror::plan::is_tiered;
use highwater_mirror::source_compaction::{SAMPLE_COUNT, compacts_earlier, plan_sample};
use highwater_mirror::status::PartitionReports;
use highwater_protocol::ErrorCode;
use highwater_protocol::messages::{FetchPartition, FetchRequest, FetchTopic};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

const COLD_READ_TIMEOUT: Duration = Duration::from_secs(2);
const LEADER_TIMEOUT: Duration = Duration::from_secs(3);
/// How long to repeat the fetches that return no batch.
const FETCH_TIMEOUT: Duration = Duration::from_secs(5);
const RETRY_DELAY: Duration = Duration::from_millis(20);
const FETCH_BYTES_MAX: i32 = 16 << 20;

/// A check with the target's batch.
type Probe<'a> = (&'a ContentCheck, BatchFingerprint);

impl MirrorService {
    /// Reports the migrated topics whose copied records the source does not confirm.
    pub(crate) async fn content_findings(
        self: &Arc<Self>,
        run: &MirrorRun,
    ) -> Result<Vec<MirrorFinding>, SourceError> {
        let image = self.host.image();
        let names = migrated_topics(&image, &run.name, run.source()?.1);
        if names.is_empty() {
            return Ok(Vec::new());
        }
        // Writable topics have no copiers, and thus no reports.
        let logs = self.confirm_records(run, &names, &PartitionReports::new()).await;
        let logs = logs.unwrap_or_else(|error| SourceLogs::failed(&error));
        let topics = names.iter().filter_map(|name| image.topic(name));
        Ok(topics.filter_map(|topic| content_finding(&run.name, topic, &logs)).collect())
    }

    /// Reads the source's offsets in `topics`, and compares its content with the target's.
    pub(crate) async fn confirm_records(
        self: &Arc<Self>,
        run: &MirrorRun,
        topics: &[String],
        reports: &PartitionReports,
    ) -> Result<SourceLogs, SourceError> {
        let (source, _) = run.source()?;
        let mut logs = source.logs(&run.mirror.cluster_id, topics).await?;
        let image = self.host.image();
        let mut checks = Vec::new();
        for topic in topics.iter().filter_map(|name| image.topic(name)) {
            checks.extend(plan_checks(&image, self.plan_context(), topic, reports, &logs));
        }
        let names = Vec::from_iter(logs.ends.keys().map(String::as_str));
        source.cluster().refresh(Some(&names)).await.map_err(|error| source.describe_error(&error))?;
        logs.mismatches = self.find_mismatches(source, &checks).await?;
        Ok(logs)
    }

    /// Like [`Self::confirm_records`], and also distrusts the partitions from which the source may have compacted records.
    pub(crate) async fn confirm_before_deletion(
        self: &Arc<Self>,
        run: &MirrorRun,
        names: &[String],
        reports: &PartitionReports,
    ) -> Result<SourceLogs, SourceError> {
        let mut logs = self.confirm_records(run, names, reports).await?;
        let (source, _) = run.source()?;
        let image = self.host.image();
        let context = self.plan_context();
        let mut compacted = Vec::new();
        for original in source.topic_settings(logs.ends.keys().cloned().collect()).await? {
            let topic =
                image.topic(&original.name).filter(|it| compacts_earlier(&image, context, it, &original));
            let Some(topic) = topic else { continue };
            compacted.extend(
                topic
                    .partitions
                    .iter()
                    .map(|(&partition, _)| TopicPartition { topic_id: topic.id, partition }),
            );
        }
        let sample = |index| {
            let topics = names.iter().filter_map(|name| image.topic(name));
            Vec::from_iter(
                topics.flat_map(|topic| plan_sample(&image, context, topic, reports, &logs, index)),
            )
        };
        let samples = Vec::from_iter((0..SAMPLE_COUNT).map(sample));
        let comparisons = Vec::from_iter(samples.iter().map(|checks| self.find_mismatches(source, checks)));
        for mismatches in join_all(comparisons).await {
            // A sample that cannot be read proves nothing, because either cluster's retention may have deleted it.
            let differing =
                mismatches?.into_iter().filter(|(_, mismatch)| *mismatch == ContentMismatch::Diverged);
            compacted.extend(differing.map(|(id, _)| id));
        }
        for id in compacted {
            logs.mismatches.entry(id).or_insert(ContentMismatch::Unknown);
        }
        Ok(logs)
    }

    /// Compares the batch of each of `checks` with the source's, and returns the partitions that it does not confirm.
    async fn find_mismatches(
        self: &Arc<Self>,
        source: &SourceClient,
        checks: &[ContentCheck],
    ) -> Result<SortedMap<TopicPartition, ContentMismatch>, SourceError> {
        let batches = self.collect_last_batches(checks).await;
        let mut mismatches = SortedMap::new();
        let mut by_leader: SortedMap<BrokerId, Vec<Probe<'_>>> = SortedMap::new();
        for check in checks {
            match batches.get(&check.id) {
                // The target's cleaner has left nothing to compare.
                Some(None) if check.is_compacted => continue,
                Some(Some(batch)) => {
                    let leader = source.cluster().leader(&check.topic, check.id.partition).await;
                    let (leader, _) = leader.map_err(|error| source.describe_error(&error))?;
                    by_leader.entry(leader).or_default().push((check, *batch));
                }
                _ => {}
            }
            mismatches.insert(check.id, ContentMismatch::Unknown);
        }
        let comparisons =
            Vec::from_iter(by_leader.into_iter().map(|(leader, probes)| compare(source, leader, probes)));
        for compared in join_all(comparisons).await {
            for (id, is_same) in compared? {
                if is_same {
                    mismatches.remove(&id);
                } else {
                    mismatches.insert(id, ContentMismatch::Diverged);
                }
            }
        }
        Ok(mismatches)
    }

    /// Asks the target's leaders for their batches. Omits the partitions whose leader does not reply.
    async fn collect_last_batches(
        self: &Arc<Self>,
        checks: &[ContentCheck],
    ) -> SortedMap<TopicPartition, Option<BatchFingerprint>> {
        let mut by_leader: SortedMap<BrokerId, Vec<_>> = SortedMap::new();
        for check in checks {
            if let Some(leader) = check.leader {
                by_leader.entry(leader).or_default().push((check.id, check.offsets.clone()));
            }
        }
        let requests =
            Vec::from_iter(by_leader.into_iter().map(|(id, it)| (id, MirrorBrokerRequest::LastBatches(it))));
        let mut batches = Vec::new();
        for reply in self.send_requests(requests, LEADER_TIMEOUT).await {
            if let Some(MirrorBrokerReply::LastBatches(found)) = reply {
                batches.extend(found);
            }
        }
        batches.into_iter().collect()
    }

    /// Serves [`MirrorBrokerRequest::LastBatches`].
    pub(crate) async fn read_last_batches(
        &self,
        ranges: Vec<(TopicPartition, Range<Offset>)>,
    ) -> MirrorBrokerReply {
        let image = &self.host.image();
        let deadline = Instant::now() + COLD_READ_TIMEOUT;
        let read = |(id, offsets): (TopicPartition, Range<Offset>)| async move {
            let mut batch = last_batch_in(offsets.clone(), |offset| self.host.batch_from(id, offset));
            let is_in_store = image.topic_by_id(id.topic_id).is_some_and(|topic| is_tiered(image, topic));
            while batch.is_none() && is_in_store && Instant::now() < deadline {
                sleep(RETRY_DELAY).await;
                let cold = self.host.cold_batch_from(id, offsets.end.plus(-1));
                batch = cold.filter(|it| it.base_offset < offsets.end).as_ref().map(BatchFingerprint::of);
            }
            (id, batch)
        };
        MirrorBrokerReply::LastBatches(join_all(ranges.into_iter().map(read)).await)
    }
}

/// Returns whether the source's `leader` has each batch. Omits the partitions for which it sends none in time.
async fn compare(
    source: &SourceClient,
    leader: BrokerId,
    mut probes: Vec<Probe<'_>>,
) -> Result<Vec<(TopicPartition, bool)>, SourceError> {
    let deadline = Instant::now() + FETCH_TIMEOUT;
    let mut compared = Vec::new();
    while !probes.is_empty() && Instant::now() < deadline {
        let pending = probes.len();
        for topic in source.fetch(leader, &fetch_request(&probes), false).await?.responses {
            for data in topic.partitions {
                let index = probes
                    .iter()
                    .position(|(it, _)| it.id.partition.0 == data.partition_index && it.topic == topic.topic);
                // A retry cannot succeed, and would delay a promotion.
                if let Some(index) = index
                    && data.error_code == ErrorCode::TopicAuthorizationFailed
                {
                    probes.remove(index);
                    continue;
                }
                let header = data.records.and_then(|bytes| BatchHeader::parse(&bytes).ok());
                if let Some((index, header)) = index.zip(header) {
                    let (check, batch) = probes.remove(index);
                    compared.push((check.id, batch.matches(&header, check.is_compacted)));
                }
            }
        }
        if probes.len() == pending {
            sleep(RETRY_DELAY).await;
        }
    }
    Ok(compared)
}

fn fetch_request(probes: &[Probe<'_>]) -> FetchRequest {
    let partition = |(check, batch): &Probe<'_>| FetchPartition {
        partition: check.id.partition.0,
        fetch_offset: batch.base_offset.max(check.offsets.start).0,
        partition_max_bytes: batch.bytes,
        ..FetchPartition::default()
    };
    let topics = probes.chunk_by(|a, b| a.0.topic == b.0.topic).map(|probes| FetchTopic {
        topic: probes[0].0.topic.clone(),
        partitions: probes.iter().map(partition).collect(),
        ..FetchTopic::default()
    });
    FetchRequest {
        max_wait_ms: 500,
        min_bytes: 1,
        max_bytes: FETCH_BYTES_MAX,
        topics: topics.collect(),
        ..FetchRequest::default()
    }
}
