//! Latency histograms of requests and disk operations.

use super::MetricsWriter;
use highwater_broker::node::Node;
use highwater_broker::runtime::latency::LatencyHistogram;
use prometheus_client::encoding::NoLabelSet;
use prometheus_client::metrics::MetricType;
use std::fmt;

/// The bound that the encoder writes as `+Inf`.
const UNBOUNDED: f64 = f64::INFINITY;

impl MetricsWriter<'_> {
    pub(super) fn latencies(&mut self, node: &Node) -> fmt::Result {
        let requests = node.request_latencies();
        let help = "Time taken to answer a produce request, including the wait for replicas";
        self.histogram("highwater_produce_duration_seconds", help, &requests.produce)?;
        let help = "Time taken to answer a consumer's fetch request, excluding the wait for new records";
        self.histogram("highwater_fetch_duration_seconds", help, &requests.fetch)?;
        let help = "Time taken to answer an offset commit request. Includes offset commits that are part \
            of a transaction";
        self.histogram("highwater_offset_commit_duration_seconds", help, &requests.offset_commit)?;
        let disk = node.disk_meter();
        let help = "Duration of each file write in the data directory. A write usually goes to the page \
            cache";
        self.histogram("highwater_disk_write_duration_seconds", help, disk.writes())?;
        let help = "Time taken to sync a file or a directory to disk";
        self.histogram("highwater_disk_sync_duration_seconds", help, disk.syncs())
    }

    fn histogram(&mut self, name: &str, help: &str, latency: &LatencyHistogram) -> fmt::Result {
        let buckets: Vec<(f64, u64)> = latency
            .buckets()
            .map(|(bound, count)| (bound.map_or(UNBOUNDED, |bound| bound.as_secs_f64()), count))
            .collect();
        // The count must equal the last bucket, so it comes from the same reading.
        let count = buckets.iter().map(|(_, count)| count).sum();
        let mut metric = self.encoder.encode_descriptor(name, help, None, MetricType::Histogram)?;
        metric.encode_histogram::<NoLabelSet>(latency.sum().as_secs_f64(), count, &buckets, None)
    }
}
