//! Asks the source whether it keeps the records that a copy with `--keep-longer` has deleted.

use crate::{MirrorRun, MirrorService};
use highwater_client::offsets;
use highwater_core::client::producer::Lane;
use highwater_core::ids::{Offset, TopicPartition};
use highwater_core::sorted::SortedMap;
use highwater_core::time::Timestamp;
use highwater_mirror::catalog::SourceCatalog;
use highwater_mirror::early_expiry;
use highwater_mirror::error::SourceError;
use highwater_mirror::finding::{FindingVerdict, MirrorFinding};
use highwater_mirror::plan::mirrored_topics;
use highwater_mirror::status::{PartitionReport, PartitionReports};

/// The log start offsets of the copies, by the time from which they must have all records.
type StartsByTime = SortedMap<Timestamp, SortedMap<Lane, Offset>>;

impl MirrorService {
    /// Reports the copied partitions that have deleted records too early.
    pub(crate) async fn early_expiry_findings(
        &self,
        run: &MirrorRun,
        catalog: &SourceCatalog,
        reports: &PartitionReports,
    ) -> Result<Vec<MirrorFinding>, SourceError> {
        let (source, _) = run.source()?;
        let mut findings = Vec::new();
        for (time, starts) in self.later_starts(run, catalog, reports) {
            let found = offsets::list_all(source.cluster(), Vec::from_iter(starts.keys()), time).await;
            let found = found.map_err(|error| source.describe_error(&error))?;
            for (lane, &start) in starts.iter() {
                match found.offsets.get(lane).map(|it| it.offset) {
                    Some(first) if (Offset::ZERO..start).contains(&first) => {
                        findings.push(early_expiry::finding(&lane.topic, lane.partition, first..start));
                    }
                    Some(_) => {}
                    None => {
                        let text =
                            "the source has not said whether it keeps the records that are deleted here.";
                        findings.push(MirrorFinding::for_topic(FindingVerdict::Unknown, &lane.topic, text));
                    }
                }
            }
        }
        Ok(findings)
    }

    /// Returns the partitions that may start later than their originals.
    fn later_starts(
        &self,
        run: &MirrorRun,
        catalog: &SourceCatalog,
        reports: &PartitionReports,
    ) -> StartsByTime {
        let mut starts = StartsByTime::new();
        if !run.mirror.has_local_retention {
            return starts;
        }
        let image = self.host.image();
        let now = self.host.now().wall;
        let options = image.mirrors().options(&run.name);
        let may_start_later = |report: &&PartitionReport| {
            report.has_later_start() || (report.source.is_none() && report.start > Offset::ZERO)
        };
        for (topic, copy) in mirrored_topics(&image, &run.name) {
            let original =
                catalog.topic(&topic.name).filter(|it| it.id == copy.source_id && !copy.phase.is_writable());
            let kept_since =
                original.and_then(|it| early_expiry::kept_since(&image, topic, it, &options, now));
            let Some(kept_since) = kept_since else { continue };
            for (&partition, _) in topic.partitions.iter() {
                let report = reports.get(&TopicPartition { topic_id: topic.id, partition });
                if let Some(report) = report.filter(may_start_later) {
                    let lane = Lane { topic: (*topic.name).into(), partition };
                    starts.entry(kept_since).or_default().insert(lane, report.start);
                }
            }
        }
        starts
    }
}
