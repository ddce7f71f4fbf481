//! The metrics of the object store, if the node has one. A scrape sends no request to the store.

use super::{MetricsWriter, OTHERS, as_gauge, highest, line};
use highwater_broker::node::Node;
use highwater_broker::tiering::{Bucket, StoreOperation, is_uploaded, paused_upload_bytes};
use highwater_core::sorted::SortedMap;
use prometheus_client::metrics::MetricType;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

impl MetricsWriter<'_> {
    pub(super) fn store(&mut self, node: &Node) -> fmt::Result {
        let bucket = node.bucket();
        if !bucket.is_configured() {
            return Ok(());
        }
        self.store_requests(bucket)?;
        self.store_ownership(bucket)?;
        self.uploads(node)?;
        self.paused_uploads(node)?;
        self.cold_reads(node)?;
        if node.controller().is_active() {
            self.stored_bytes(node)?;
            self.backups(node)?;
        }
        Ok(())
    }

    fn store_requests(&mut self, bucket: &Bucket) -> fmt::Result {
        let counters = bucket.counters();
        let requests = StoreOperation::ALL.map(|operation| (operation.name(), counters.requests(operation)));
        self.counters("highwater_store_requests", "Requests to the object store", "operation", requests)?;
        let errors = StoreOperation::ALL.map(|operation| (operation.name(), counters.errors(operation)));
        let help = "Requests that the object store refused, or that got no response";
        self.counters("highwater_store_errors", help, "operation", errors)?;
        let help = "Whether this node currently has a problem with the object store, such as failing \
            requests or a configuration error";
        self.gauge("highwater_store_failing", help, i64::from(bucket.is_failing()))?;
        let help = "Times that an object in the store was found damaged or missing";
        self.counter("highwater_store_damages", help, counters.damaged_objects.load(Relaxed))?;
        let help = "Bytes written to the object store";
        self.counter("highwater_store_sent_bytes", help, counters.bytes_sent.load(Relaxed))?;
        let help = "Bytes read from the object store";
        self.counter("highwater_store_received_bytes", help, counters.bytes_received.load(Relaxed))
    }

    fn store_ownership(&mut self, bucket: &Bucket) -> fmt::Result {
        let help = "Whether this node has confirmed that its cluster owns the object store. While the \
             value is 0, the node writes nothing to the store";
        self.gauge("highwater_store_owned", help, i64::from(bucket.generation().is_some()))?;
        let ownership = bucket.ownership();
        let Some(marker) = ownership.as_ref().and_then(|ownership| ownership.marker()) else { return Ok(()) };
        let help = "Number of times that a cluster has taken over the object store, through a restore or \
             `highwater backup reclaim`. The label holds the id of the cluster that owns the store now";
        self.gauges(
            "highwater_store_generation",
            help,
            "cluster",
            [(&marker.owner.cluster_id, marker.generation)],
        )
    }

    /// Writes the upload lag of the partitions that this broker leads, except for topics whose uploads are paused.
    fn uploads(&mut self, node: &Node) -> fmt::Result {
        let (image, config) = (node.image(), node.broker_config());
        let mut bytes: SortedMap<Arc<str>, u64> = SortedMap::new();
        let mut waited_ms: SortedMap<Arc<str>, u64> = SortedMap::new();
        let partitions = node.partition_table().all();
        for partition in partitions.iter().filter(|partition| is_uploaded(partition, &image, &config.tiering))
        {
            let Some(backlog) = partition.upload_backlog() else { continue };
            *bytes.entry(partition.topic().clone()).or_default() += backlog.bytes;
            if let Some(waited) = backlog.age {
                let longest = waited_ms.entry(partition.topic().clone()).or_default();
                *longest = u64::try_from(waited.as_millis()).unwrap_or(u64::MAX).max(*longest);
            }
        }
        let (mut named, others) = highest(bytes);
        named.extend(others.map(|bytes| (OTHERS.into(), bytes)));
        let help = "Bytes waiting to be uploaded to the object store, in the partitions that this broker \
            leads";
        self.gauges("highwater_store_upload_lag_bytes", help, "topic", named)?;

        let name = "highwater_store_upload_lag_seconds";
        let help = "How long the oldest pending data has been waiting to be uploaded to the object store, or 0 if \
            nothing is waiting";
        let mut metric = self.encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
        for (topic, ms) in highest(waited_ms).0 {
            line(&mut metric, ("topic", &topic), |line| line.encode_gauge(&(ms as f64 / 1000.0)))?;
        }
        Ok(())
    }

    fn paused_uploads(&mut self, node: &Node) -> fmt::Result {
        let image = node.image();
        let config = node.broker_config();
        let mut by_topic: SortedMap<Arc<str>, u64> = SortedMap::new();
        for partition in &node.partition_table().all() {
            if let Some(bytes) = paused_upload_bytes(partition, &image, &config.tiering) {
                *by_topic.entry(partition.topic().clone()).or_default() += bytes;
            }
        }
        let (mut named, others) = highest(by_topic);
        named.extend(others.map(|bytes| (OTHERS.into(), bytes)));
        let help = "Bytes that the object store lacks because `remote.log.copy.disable` has paused the topic's \
            uploads, in the partitions that this broker leads";
        self.gauges("highwater_store_upload_paused_bytes", help, "topic", named)
    }

    fn cold_reads(&mut self, node: &Node) -> fmt::Result {
        let cold = node.shell().cold.stats();
        let help = "Bytes read from the object store to serve client reads";
        self.counter("highwater_store_cold_read_bytes", help, cold.read_bytes)?;
        let help = "Number of client reads that are waiting for the object store or for free memory";
        self.gauge("highwater_store_cold_reads_waiting", help, as_gauge(cold.waiting_reads))?;
        let help = "Memory in use for reading from the object store on behalf of clients. The limit is \
            `highwater.tiering.read.memory.bytes`";
        self.gauge("highwater_store_cold_memory_bytes", help, as_gauge(cold.memory_bytes))
    }

    fn stored_bytes(&mut self, node: &Node) -> fmt::Result {
        let image = node.image();
        let mut by_topic: SortedMap<Arc<str>, u64> = SortedMap::new();
        for (partition, pointer) in image.pointers() {
            let Some(topic) = image.topic_by_id(partition.topic_id) else { continue };
            let sum = by_topic.entry(topic.name.clone()).or_default();
            *sum = sum.saturating_add(pointer.bytes);
        }
        let (mut named, others) = highest(by_topic);
        named.extend(others.map(|bytes| (OTHERS.into(), bytes)));
        let help = "Bytes of record batches in the object store, excluding batches that are waiting to be \
            deleted";
        self.gauges("highwater_store_bytes", help, "topic", named)
    }

    fn backups(&mut self, node: &Node) -> fmt::Result {
        let status = node.bucket().backup_status();
        let lag = status.stale_since.map_or(0.0, |since| node.clock().mono().since(since).as_secs_f64());
        let help = "Age of the oldest metadata change that has not been backed up, or 0 if the backup is \
            up to date";
        self.gauge("highwater_store_backup_lag_seconds", help, lag)?;
        let help = "Whether the controller deletes nothing from the object store, because its data directory was \
            copied or its advertised host has changed";
        let is_withheld = node.bucket().are_deletions_withheld();
        self.gauge("highwater_store_deletions_withheld", help, i64::from(is_withheld))?;
        let Some(at) = status.written_at else { return Ok(()) };
        let help = "When this controller last wrote a backup of the metadata, in seconds since 1970";
        self.gauge("highwater_store_backup_last_timestamp_seconds", help, at.0 / 1000)
    }
}
