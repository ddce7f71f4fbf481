//! Compatibility wrappers for the consumers, with the option and error types of release 7e67183.

use super::{
    AcknowledgeType, ClientError, Cluster, ConsumedRecord, Dial, LostAcknowledgement, MembershipOptions,
    Reset, ShareOptions, SharedRecord,
};
use highwater_client::{self as current, Lane, Offset};
use std::time::Duration;

/// The fetch, offset reset and auto-commit settings of a consumer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConsumerOptions {
    /// The maximum time for which a broker delays a fetch response while it waits for data
    /// (`fetch.max.wait.ms`).
    pub fetch_wait_max: Duration,
    /// The number of bytes at which a broker responds to a fetch without waiting longer (`fetch.min.bytes`).
    pub fetch_bytes_min: i32,
    /// The maximum size of a fetch response, in bytes (`fetch.max.bytes`).
    pub fetch_bytes_max: i32,
    /// The maximum number of bytes per partition in a fetch response (`max.partition.fetch.bytes`).
    pub partition_bytes_max: i32,
    /// Where the consumer starts in a partition whose committed offset is missing or out of range
    /// (`auto.offset.reset`).
    pub reset: Reset,
    /// The interval at which a group member commits its offsets automatically (`auto.commit.interval.ms`). With
    /// `None`, the application must call [`Consumer::commit`].
    pub auto_commit: Option<Duration>,
}

impl Default for ConsumerOptions {
    fn default() -> Self {
        let defaults = current::ConsumerOptions::default();
        Self {
            fetch_wait_max: defaults.fetch_wait_max,
            fetch_bytes_min: defaults.fetch_bytes_min,
            fetch_bytes_max: defaults.fetch_bytes_max,
            partition_bytes_max: defaults.partition_bytes_max,
            reset: defaults.reset,
            auto_commit: defaults.auto_commit,
        }
    }
}

impl ConsumerOptions {
    const fn into_current(self) -> current::ConsumerOptions {
        current::ConsumerOptions {
            fetch_wait_max: self.fetch_wait_max,
            fetch_bytes_min: self.fetch_bytes_min,
            fetch_bytes_max: self.fetch_bytes_max,
            partition_bytes_max: self.partition_bytes_max,
            reset: self.reset,
            auto_commit: self.auto_commit,
            // The old API cannot report skipped records, so lost records must cause an error.
            skips_lost: false,
        }
    }
}

/// A consumer that reads records from manually assigned partitions or as a member of a consumer group.
#[derive(Debug)]
pub struct Consumer<D: Dial>(current::Consumer<D>);

impl<D: Dial> Consumer<D> {
    /// Creates a consumer that reads `partitions` without joining a group. A `Lane` names a topic and a
    /// partition. Each partition starts at its given offset, or with `None` according to `options.reset`. See
    /// [`highwater_client::Consumer::assign`].
    pub fn assign(
        cluster: Cluster<D>,
        options: ConsumerOptions,
        partitions: impl IntoIterator<Item = (Lane, Option<Offset>)>,
    ) -> Self {
        Self(current::Consumer::assign(cluster.0, options.into_current(), partitions))
    }

    /// Creates a consumer that joins the group named in `membership`. The group divides the partitions of
    /// `topics` among its members. See [`highwater_client::Consumer::subscribe`].
    pub fn subscribe(
        cluster: Cluster<D>,
        options: ConsumerOptions,
        membership: MembershipOptions,
        topics: impl IntoIterator<Item = String>,
    ) -> Self {
        Self(current::Consumer::subscribe(cluster.0, options.into_current(), membership, topics))
    }

    /// Iterates over the assigned partitions, each with the next offset to read, or `None` until that offset is
    /// known. See [`highwater_client::Consumer::positions`].
    pub fn positions(&self) -> impl Iterator<Item = (&Lane, Option<Offset>)> {
        self.0.positions()
    }

    /// Sets the next offset to read from `partition`. Returns `false` if the partition is not assigned to this
    /// consumer. See [`highwater_client::Consumer::seek`].
    pub fn seek(&mut self, partition: &Lane, offset: Offset) -> bool {
        self.0.seek(partition, offset)
    }

    /// Fetches the next records. The result may be empty. Not cancel-safe: the consumer may skip the records
    /// that a dropped call would have returned. See [`highwater_client::Consumer::poll`].
    pub async fn poll(&mut self) -> Result<Vec<ConsumedRecord>, ClientError> {
        Ok(self.0.poll().await?)
    }

    /// Commits the consumer's positions to its group, so that all records polled so far count as consumed. Does
    /// nothing if the consumer is not currently a member of a group. See
    /// [`highwater_client::Consumer::commit`].
    pub async fn commit(&mut self) -> Result<(), ClientError> {
        Ok(self.0.commit().await?)
    }

    /// Closes the consumer. A group member commits its offsets if automatic commits are enabled, and then
    /// leaves the group. See [`highwater_client::Consumer::close`].
    pub async fn close(self) -> Result<(), ClientError> {
        Ok(self.0.close().await?)
    }
}

/// A consumer that reads and acknowledges records as a member of a share group.
#[derive(Debug)]
pub struct ShareConsumer(current::ShareConsumer);

impl ShareConsumer {
    /// Creates a consumer that joins the share group named in `options` and subscribes to `topics`. See
    /// [`highwater_client::ShareConsumer::subscribe`].
    pub fn subscribe<D: Dial>(
        cluster: Cluster<D>,
        options: ShareOptions,
        topics: impl IntoIterator<Item = String>,
    ) -> Self {
        Self(current::ShareConsumer::subscribe(cluster.0, options, topics))
    }

    /// Returns the next records, at most `ShareOptions::records_max`. The result may be empty. See
    /// [`highwater_client::ShareConsumer::poll`].
    pub async fn poll(&mut self) -> Result<Vec<SharedRecord>, ClientError> {
        Ok(self.0.poll().await?)
    }

    /// Returns the next records, at most `records_max`, and does not prefetch more. The result may be empty.
    /// See [`highwater_client::ShareConsumer::poll_at_most`].
    pub async fn poll_at_most(&mut self, records_max: usize) -> Result<Vec<SharedRecord>, ClientError> {
        Ok(self.0.poll_at_most(records_max).await?)
    }

    /// Acknowledges a polled record with the outcome `kind`. The consumer sends the acknowledgement with the
    /// next poll, or after a short delay. See [`highwater_client::ShareConsumer::acknowledge`].
    pub fn acknowledge(&mut self, record: &SharedRecord, kind: AcknowledgeType) {
        self.0.acknowledge(record, kind);
    }

    /// Acknowledges all `records` with the same outcome `kind`. See
    /// [`highwater_client::ShareConsumer::acknowledge_all`].
    pub fn acknowledge_all<'a>(
        &mut self,
        records: impl IntoIterator<Item = &'a SharedRecord>,
        kind: AcknowledgeType,
    ) {
        self.0.acknowledge_all(records, kind);
    }

    /// Waits until all acknowledgements so far are persisted or have failed. Returns those that failed since
    /// the last commit; their records may be redelivered. With `ShareOptions::accepts_by_polling`, it first
    /// accepts the polled records that were not acknowledged. See [`highwater_client::ShareConsumer::commit`].
    pub async fn commit(&mut self) -> Result<Vec<LostAcknowledgement>, ClientError> {
        Ok(self.0.commit().await?)
    }

    /// Leaves the share group. Pending acknowledgements are persisted, and all other acquired records are
    /// released for redelivery. See [`highwater_client::ShareConsumer::close`].
    pub async fn close(self) -> Result<(), ClientError> {
        Ok(self.0.close().await?)
    }
}
