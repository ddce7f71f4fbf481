//! Compatibility wrapper for the producer, which returns the error types of release 7e67183.

use super::{ClientError, Cluster, Dial, ProducerOptions, RecordMetadata, SendError};
use highwater_client::{self as current, NewRecord, PartitionIndex};

/// Sends records to a cluster.
#[derive(Debug)]
pub struct Producer<D>(current::Producer<D>);

impl<D> Clone for Producer<D> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

impl<D: Dial> Producer<D> {
    /// Creates a producer that sends records to `cluster`. See [`highwater_client::Producer::new`].
    pub async fn new(cluster: Cluster<D>, options: ProducerOptions) -> Result<Self, ClientError> {
        Ok(Self(current::Producer::new(cluster.0, options).await?))
    }

    /// Queues a record for sending to `topic`, and returns a handle for awaiting its delivery. If `partition`
    /// is `None`, the producer chooses one. See [`highwater_client::Producer::send`].
    pub async fn send(
        &self,
        topic: &str,
        partition: Option<PartitionIndex>,
        record: NewRecord,
    ) -> Result<InFlight, SendError> {
        Ok(InFlight(self.0.send(topic, partition, record).await?))
    }

    /// Sends lingering batches immediately, and waits until every queued record is delivered or has failed. See
    /// [`highwater_client::Producer::flush`].
    pub async fn flush(&self) {
        self.0.flush().await;
    }
}

/// A handle to a record that the producer has accepted for delivery. Awaiting the delivery is optional.
#[derive(Debug)]
pub struct InFlight(current::InFlight);

impl InFlight {
    /// Waits until the record is delivered or its delivery has failed. See
    /// [`highwater_client::InFlight::delivered`].
    pub async fn delivered(self) -> Result<RecordMetadata, SendError> {
        Ok(self.0.delivered().await?)
    }
}
