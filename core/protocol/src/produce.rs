//! Zero-copy Produce: a view of the request in its frame, and a writer for the response.
//!
//! The field order follows [`ProduceRequest`] and [`ProduceResponse`], and partitions use the declared structs.
//! A test compares this module with those declarations.

use bytes::Bytes;

use crate::field::{Field, Format};
use crate::header::ResponseHeader;
use crate::message::Message;
use crate::messages::{
    NodeEndpoint, PartitionProduceData, PartitionProduceResponse, ProduceRequest, ProduceResponse,
};
use crate::reader::{DecodeError, Length, Reader};
use crate::text::FrameStr;
use crate::topics::{PartitionIter, TopicArray, TopicRef, TopicsWriter};
use crate::writer::{EncodeError, Writer};

/// A decoded Produce request that reads its topics and partitions directly from the frame, without allocating.
/// Records are slices of the frame.
#[derive(Clone, Debug, PartialEq)]
pub struct ProduceView {
    frame: Bytes,
    topics: TopicArray,
    /// The producer's transactional id, or `None` if the producer is not transactional.
    pub transactional_id: Option<FrameStr>,
    /// The required acknowledgements: 0 (no response), 1 (the leader) or −1 (all in-sync replicas). Decoding
    /// does not validate the value.
    pub acks: i16,
    /// The maximum time to wait for the replicas' acknowledgements.
    pub timeout_ms: i32,
}

impl ProduceView {
    /// Decodes a Produce request of `version`, and checks that it is well formed. Does not validate the record
    /// batches.
    pub fn decode(r: &mut Reader<'_>, version: i16) -> Result<Self, DecodeError> {
        if !ProduceRequest::VERSIONS.contains(version) {
            return Err(DecodeError::UnsupportedVersion);
        }
        let format = ProduceRequest::format(version);
        let transactional_id = FrameStr::read_nullable(r, format)?;
        let (acks, timeout_ms) = (r.i16()?, r.i32()?);
        let topics = TopicArray::validate::<PartitionProduceData>(r, format)?;
        if format.flexible {
            r.skip_tagged_fields()?;
        }
        Ok(Self { frame: r.frame().clone(), topics, transactional_id, acks, timeout_ms })
    }

    /// Returns the number of topics in the request, including topics without partitions.
    pub fn topic_count(&self) -> usize {
        self.topics.count
    }

    /// Iterates over the partitions and their records, in request order.
    pub fn partitions(&self) -> PartitionIter<'_, PartitionProduceData> {
        self.topics.partitions(&self.frame)
    }
}

/// Encodes a Produce response directly into a frame, one topic and partition at a time.
#[derive(Debug)]
pub struct ProduceResponseWriter {
    writer: Writer,
    format: Format,
    topics: TopicsWriter,
}

impl ProduceResponseWriter {
    /// Starts a Produce response that will contain exactly `topics` topics.
    pub fn new(header: ResponseHeader, topics: usize) -> Self {
        let format = ProduceResponse::format(header.version);
        let mut writer = header.start_frame();
        let topics = TopicsWriter::start(&mut writer, format, topics);
        Self { writer, format, topics }
    }

    /// Starts a topic of the Produce response that will contain exactly `partitions` partitions. Panics if
    /// `topic` is not in the form that the version requires (a name, or an id from version 13), if the previous
    /// topic has fewer partitions than announced, or if all announced topics have been written.
    pub fn topic(&mut self, topic: TopicRef<'_>, partitions: usize) {
        self.topics.topic(&mut self.writer, topic, partitions);
    }

    /// Writes the result for one partition of the current topic. Panics if the topic already has its announced
    /// number of partitions.
    pub fn partition(&mut self, partition: &PartitionProduceResponse) {
        self.topics.partition();
        partition.write(&mut self.writer, self.format);
    }

    /// Returns the complete Produce response frame, including its length prefix. `node_endpoints` holds the
    /// addresses of the leaders that the partitions refer to (KIP-951). Panics if fewer topics or partitions
    /// were written than announced.
    pub fn finish(
        mut self,
        throttle_time_ms: i32,
        node_endpoints: &Vec<NodeEndpoint>,
    ) -> Result<Bytes, EncodeError> {
        self.topics.end(&mut self.writer);
        self.writer.put_i32(throttle_time_ms);
        if self.format.flexible {
            write_node_endpoints(&mut self.writer, self.format, node_endpoints, 10);
        }
        self.writer.patch_frame_length(0);
        self.writer.finish()
    }
}

/// Writes the top-level tagged fields of a Produce or Fetch response. The only such field holds the leaders'
/// endpoints, and exists from `first_version` on (KIP-951).
pub(crate) fn write_node_endpoints(
    w: &mut Writer,
    format: Format,
    endpoints: &Vec<NodeEndpoint>,
    first_version: i16,
) {
    if format.version < first_version || endpoints.is_empty() {
        return w.put_uvarint(0);
    }
    w.put_uvarint(1);
    w.put_tagged(0, |w| endpoints.write(w, format));
}

impl FrameStr {
    pub(crate) fn read_nullable(r: &mut Reader<'_>, format: Format) -> Result<Option<Self>, DecodeError> {
        let length = if format.flexible { Length::Compact } else { Length::Short };
        match r.length(length)? {
            Some(n) => Self::read(r, n).map(Some),
            None => Ok(None),
        }
    }
}
