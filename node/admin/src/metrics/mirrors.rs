//! The metrics of mirrors, from the active controller's last round. A scrape queries no other node.

use super::{MetricsWriter, OTHERS, as_gauge, highest};
use crate::label::LabelValue;
use highwater_broker::node::Node;
use highwater_operations::mirrors::{Decision, FindingVerdict, MirrorView, State, TopicView};
use prometheus_client::metrics::MetricType;
use std::fmt;
use std::sync::Arc;

impl MetricsWriter<'_> {
    pub(super) fn mirrors(&mut self, node: &Node) -> fmt::Result {
        let mirrors = Vec::from_iter(node.mirrors().last_statuses().iter().map(MirrorView::for_monitoring));
        if mirrors.is_empty() {
            return Ok(());
        }
        self.mirror_sources(&mirrors)?;
        self.mirror_states(&mirrors)?;
        self.mirror_lag_seconds(&mirrors)?;
        let help = "Number of offsets by which the mirror topic is behind the source. The series is absent \
            while the lag is unknown";
        self.by_mirror_topic("highwater_mirror_lag_records", help, &mirrors, |topic| topic.lag.records)?;
        let help = "Number of offsets whose records were deleted at the source before the mirror could \
            copy them";
        self.by_mirror_topic("highwater_mirror_missed_offsets", help, &mirrors, |topic| Some(topic.missed))?;
        let help = "Number of offsets written to the topic on the source cluster since `mirror promote` or `mirror \
            failover` made the copy on this cluster writable";
        self.by_mirror_topic("highwater_mirror_source_grown_offsets", help, &mirrors, |topic| {
            Some(topic.source_grown)
        })
    }

    fn mirror_sources(&mut self, mirrors: &[MirrorView]) -> fmt::Result {
        let help = "Whether the mirror is failing to copy topics, settings or offsets that it needs from \
            the source cluster";
        let is_failing = |mirror: &MirrorView| {
            let has_unread_part =
                mirror.findings.iter().any(|finding| finding.verdict == FindingVerdict::Unknown);
            let needs_source = !mirror.state.is_writable() || mirror.has_waiting_groups;
            mirror.state != State::FailedOver
                && (has_unread_part || (needs_source && mirror.failure.is_some()))
        };
        let failing = mirrors.iter().map(|mirror| (&mirror.name, u8::from(is_failing(mirror))));
        self.gauges("highwater_mirror_source_failing", help, "mirror", failing)?;
        let help = "When the mirror last copied topics, settings and group offsets, in seconds since 1970";
        let synced = mirrors.iter().filter_map(|mirror| Some((&mirror.name, mirror.synced_at_ms? / 1000)));
        self.gauges("highwater_mirror_last_sync_timestamp_seconds", help, "mirror", synced)?;
        let help = "Items that the mirror cannot copy. Run `highwater mirror status` to list them";
        let notes = mirrors.iter().map(|mirror| (&mirror.name, mirror.notes.len()));
        self.gauges("highwater_mirror_notes", help, "mirror", notes)
    }

    fn mirror_states(&mut self, mirrors: &[MirrorView]) -> fmt::Result {
        let mut partitions = Vec::new();
        let mut groups = Vec::new();
        let mut findings = Vec::new();
        let mut decisions = Vec::new();
        for mirror in mirrors {
            let name = mirror.name.as_str();
            for state in State::ALL {
                let all = mirror.topics.iter().flat_map(|topic| &topic.partitions);
                let count = all.filter(|partition| partition.state == state).count();
                partitions.push((name, state.label().into(), as_gauge(count)));
            }
            groups.push((name, "copied".into(), as_gauge(mirror.copied_groups.len())));
            groups.push((name, "moved".into(), as_gauge(mirror.moved_groups.len())));
            for (verdict, label) in [
                (FindingVerdict::Differs, "differs"),
                (FindingVerdict::Pending, "pending"),
                (FindingVerdict::Unknown, "unknown"),
            ] {
                let count = mirror.findings.iter().filter(|finding| finding.verdict == verdict).count();
                findings.push((name, label.into(), as_gauge(count)));
            }
            for kind in Decision::ALL {
                let count = mirror.findings.iter().filter(|finding| finding.decision() == Some(kind)).count();
                decisions.push((name, kind.name().into(), as_gauge(count)));
            }
        }
        self.by_mirror("highwater_mirror_partitions", "Partitions of mirror topics", "state", partitions)?;
        let help = "Problems found when the mirror last compared this cluster with the source. Includes \
            only problems that would block a promotion (the planned switch to this cluster)";
        self.by_mirror("highwater_mirror_findings", help, "verdict", findings)?;
        let help = "Differences that you must resolve or accept before a promotion";
        self.by_mirror("highwater_mirror_decisions", help, "kind", decisions)?;
        let help = "Consumer groups whose offsets are being copied from the source (`copied`), or that \
            have moved to this cluster (`moved`)";
        self.by_mirror("highwater_mirror_groups", help, "state", groups)
    }

    fn mirror_lag_seconds(&mut self, mirrors: &[MirrorView]) -> fmt::Result {
        let help = "Time since the mirror topic was last caught up with the source. If the topic has never \
            caught up, this is the time since copying began";
        let name = "highwater_mirror_lag_seconds";
        let mut metric = self.encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
        for mirror in mirrors {
            for (topic, ms) in highest_topics(mirror, |topic| topic.lag.ms).0 {
                let labels = [("mirror", LabelValue(&mirror.name)), ("topic", LabelValue(&topic))];
                metric.encode_family(&labels)?.encode_gauge(&(ms as f64 / 1000.0))?;
            }
        }
        Ok(())
    }

    /// Writes a gauge whose values can be summed over topics.
    fn by_mirror_topic(
        &mut self,
        name: &str,
        help: &str,
        mirrors: &[MirrorView],
        value_of: fn(&TopicView) -> Option<i64>,
    ) -> fmt::Result {
        let mut lines = Vec::new();
        for mirror in mirrors {
            let (mut named, others) = highest_topics(mirror, value_of);
            named.extend(others.map(|sum| (OTHERS.into(), sum)));
            lines.extend(
                named.into_iter().map(|(topic, value)| (mirror.name.as_str(), topic, as_gauge(value))),
            );
        }
        self.by_mirror(name, help, "topic", lines)
    }

    /// Each entry of `lines` holds the mirror's name, the value of `label`, and the gauge's value.
    fn by_mirror(
        &mut self,
        name: &str,
        help: &str,
        label: &str,
        lines: Vec<(&str, Arc<str>, i64)>,
    ) -> fmt::Result {
        let mut metric = self.encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
        for (mirror, of, value) in lines {
            metric
                .encode_family(&[("mirror", LabelValue(mirror)), (label, LabelValue(&of))])?
                .encode_gauge(&value)?;
        }
        Ok(())
    }
}

/// Like [`highest`], for the topics whose value is known.
fn highest_topics(
    mirror: &MirrorView,
    value_of: fn(&TopicView) -> Option<i64>,
) -> (Vec<(Arc<str>, u64)>, Option<u64>) {
    // The source can report arbitrary offsets. This bound keeps their sum from overflowing.
    let bounded = |value: i64| value.unsigned_abs().min(u64::MAX / mirror.topics.len() as u64);
    highest(
        mirror
            .topics
            .iter()
            .filter_map(|topic| Some((topic.name.as_str().into(), bounded(value_of(topic)?))))
            .collect(),
    )
}
