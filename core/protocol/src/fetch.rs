//! Zero-copy Fetch: a view of the request in its frame, and a writer that produces the response as a list of
//! parts.
//!
//! The field order follows [`FetchRequest`] and [`FetchResponse`]. A test compares this module with those
//! declarations.

use bytes::Bytes;

use crate::ErrorCode;
use crate::field::{Field, Format};
use crate::header::ResponseHeader;
use crate::message::Message;
use crate::messages::{
    FetchPartition, FetchRequest, FetchResponse, NodeEndpoint, PartitionData, ReplicaState,
};
use crate::produce::write_node_endpoints;
use crate::reader::{DecodeError, Length, Reader};
use crate::text::FrameStr;
use crate::topics::{PartitionIter, RequestPartition, TopicArray, TopicRef, TopicsWriter};
use crate::writer::{EncodeError, Writer};

/// A decoded Fetch request that reads its topics and partitions directly from the frame, without allocating.
#[derive(Clone, Debug, PartialEq)]
pub struct FetchView {
    frame: Bytes,
    topics: TopicArray,
    forgotten: Option<TopicArray>,
    /// The id of the cluster that the sender expects to reach, if it sent one.
    pub cluster_id: Option<FrameStr>,
    /// The id and broker epoch of the fetching follower. The id is −1 for a consumer.
    pub replica: ReplicaState,
    /// The maximum time to wait for `min_bytes`.
    pub max_wait_ms: i32,
    /// The number of bytes to wait for before responding.
    pub min_bytes: i32,
    /// The maximum number of bytes to return. The first batch is returned in full even if it is larger
    /// (KIP-74).
    pub max_bytes: i32,
    /// 0 for `read_uncommitted`, which reads up to the high watermark. 1 for `read_committed`, which excludes
    /// open and aborted transactions.
    pub isolation_level: i8,
    /// The id of the fetch session, or 0 for none (KIP-227).
    pub session_id: i32,
    /// The epoch of the fetch session. 0 creates a session, and −1 closes the session or fetches without one.
    pub session_epoch: i32,
    /// The client's rack (KIP-392).
    pub rack_id: FrameStr,
}

impl FetchView {
    /// Decodes a Fetch request of `version`, and checks that it is well formed.
    pub fn decode(r: &mut Reader<'_>, version: i16) -> Result<Self, DecodeError> {
        if !FetchRequest::VERSIONS.contains(version) {
            return Err(DecodeError::UnsupportedVersion);
        }
        let format = FetchRequest::format(version);
        let mut replica = ReplicaState::default();
        if version <= 14 {
            replica.replica_id = r.i32()?;
        }
        let (max_wait_ms, min_bytes, max_bytes, isolation_level) = (r.i32()?, r.i32()?, r.i32()?, r.i8()?);
        let (session_id, session_epoch) = if version >= 7 { (r.i32()?, r.i32()?) } else { (0, -1) };
        let topics = TopicArray::validate::<FetchPartition>(r, format)?;
        let forgotten = if version >= 7 { Some(TopicArray::validate::<i32>(r, format)?) } else { None };
        let rack_id = match version >= 11 {
            true => FrameStr::read_nullable(r, format)?.ok_or(DecodeError::NullNotAllowed)?,
            false => FrameStr::default(),
        };
        let mut cluster_id = None;
        if format.flexible {
            r.tagged_fields(|tag, r| {
                match tag {
                    0 => cluster_id = FrameStr::read_nullable(r, format)?,
                    1 if version >= 15 => replica = ReplicaState::read(r, format)?,
                    _ => {}
                }
                Ok(())
            })?;
        }
        Ok(Self {
            frame: r.frame().clone(),
            topics,
            forgotten,
            cluster_id,
            replica,
            max_wait_ms,
            min_bytes,
            max_bytes,
            isolation_level,
            session_id,
            session_epoch,
            rack_id,
        })
    }

    /// Returns the number of topics in the request, including topics without partitions.
    pub fn topic_count(&self) -> usize {
        self.topics.count
    }

    /// Iterates over the partitions to fetch, in request order.
    pub fn partitions(&self) -> PartitionIter<'_, FetchPartition> {
        self.topics.partitions(&self.frame)
    }

    /// Iterates over the partitions to remove from the fetch session.
    pub fn forgotten(&self) -> impl Iterator<Item = RequestPartition<'_, i32>> {
        self.forgotten.iter().flat_map(|topics| topics.partitions(&self.frame))
    }
}

/// A contiguous part of an encoded response: bytes in memory, or a reference to bytes elsewhere, such as a file
/// region.
pub trait ResponsePart: From<Bytes> {
    /// Returns the length, in bytes, of this chunk of an encoded response, whether its bytes are in memory or
    /// in a file.
    fn size(&self) -> usize;
}

impl ResponsePart for Bytes {
    fn size(&self) -> usize {
        self.len()
    }
}

/// Encodes a Fetch response as a list of [`ResponsePart`]s. Records are passed through without copying, and all
/// other fields share one buffer.
#[derive(Debug)]
pub struct FetchResponseWriter<P> {
    writer: Writer,
    format: Format,
    topics: TopicsWriter,
    /// The record data of the response, which is not copied into `writer`. Each part is paired with the byte
    /// position in `writer` at which it belongs on the wire.
    records: Vec<(usize, P)>,
    records_size: usize,
}

impl<P: ResponsePart> FetchResponseWriter<P> {
    /// Starts a Fetch response that will contain exactly `topics` topics. `error_code` and `session_id` refer
    /// to the fetch session, and are written only from version 7.
    pub fn new(
        header: ResponseHeader,
        throttle_time_ms: i32,
        error_code: ErrorCode,
        session_id: i32,
        topics: usize,
    ) -> Self {
        let format = FetchResponse::format(header.version);
        let mut writer = header.start_frame();
        writer.put_i32(throttle_time_ms);
        if format.version >= 7 {
            writer.put_i16(error_code.code());
            writer.put_i32(session_id);
        }
        let topics = TopicsWriter::start(&mut writer, format, topics);
        Self { writer, format, topics, records: Vec::new(), records_size: 0 }
    }

    /// Starts a topic of the Fetch response that will contain exactly `partitions` partitions. Panics if
    /// `topic` is not in the form that the version requires (a name, or an id from version 13), if the previous
    /// topic has fewer partitions than announced, or if all announced topics have been written.
    pub fn topic(&mut self, topic: TopicRef<'_>, partitions: usize) {
        self.topics.topic(&mut self.writer, topic, partitions);
    }

    /// Writes one partition of the current topic with `records` as its records; the records in `data` are
    /// ignored. A partition without records gets an empty field instead of null, which some clients cannot
    /// read. Panics if the topic already has its announced number of partitions.
    pub fn partition(&mut self, data: &PartitionData, records: impl IntoIterator<Item = P>) {
        self.topics.partition();
        let first = self.records.len();
        self.records.extend(records.into_iter().filter(|part| part.size() > 0).map(|part| (0, part)));
        let size: usize = self.records[first..].iter().map(|(_, part)| part.size()).sum();
        self.records_size += size;
        self.write_partition(data, size);
        for (position, _) in &mut self.records[first..] {
            *position = self.writer.len();
        }
        if self.format.flexible {
            write_partition_tags(&mut self.writer, self.format, data);
        }
    }

    fn write_partition(&mut self, data: &PartitionData, records_size: usize) {
        let (w, format) = (&mut self.writer, self.format);
        let length = if format.flexible { Length::Compact } else { Length::Int };
        w.put_i32(data.partition_index);
        w.put_i16(data.error_code.code());
        w.put_i64(data.high_watermark);
        w.put_i64(data.last_stable_offset);
        if format.version >= 5 {
            w.put_i64(data.log_start_offset);
        }
        w.put_length(length, data.aborted_transactions.as_ref().map(Vec::len));
        for transaction in data.aborted_transactions.iter().flatten() {
            transaction.write(w, format);
        }
        if format.version >= 11 {
            w.put_i32(data.preferred_read_replica);
        }
        w.put_length(length, Some(records_size));
    }

    /// Returns the parts of the complete Fetch response frame in wire order, including its length prefix.
    /// `node_endpoints` holds the addresses of the leaders that the partitions refer to (KIP-951). Panics if
    /// fewer topics or partitions were written than announced.
    pub fn finish(mut self, node_endpoints: &Vec<NodeEndpoint>) -> Result<Vec<P>, EncodeError> {
        self.topics.end(&mut self.writer);
        if self.format.flexible {
            write_node_endpoints(&mut self.writer, self.format, node_endpoints, 16);
        }
        self.writer.patch_frame_length(self.records_size);
        let buffer = self.writer.finish()?;
        let mut parts = Vec::with_capacity(2 * self.records.len() + 1);
        let mut written = 0;
        for (position, records) in self.records {
            if position > written {
                parts.push(P::from(buffer.slice(written..position)));
                written = position;
            }
            parts.push(records);
        }
        if written < buffer.len() {
            parts.push(P::from(buffer.slice(written..)));
        }
        Ok(parts)
    }
}

/// Writes those tagged fields of a partition in a Fetch response that differ from their defaults: the diverging
/// epoch, the current leader, the snapshot id, and `readable_from`. The last is Highwater's extension that
/// names the next readable offset after permanently lost records.
fn write_partition_tags(w: &mut Writer, format: Format, data: &PartitionData) {
    let defaults = PartitionData::default();
    let diverging = data.diverging_epoch != defaults.diverging_epoch;
    let leader = data.current_leader != defaults.current_leader;
    let snapshot = data.snapshot_id != defaults.snapshot_id;
    let readable = data.readable_from != defaults.readable_from;
    w.put_uvarint(u32::from(diverging) + u32::from(leader) + u32::from(snapshot) + u32::from(readable));
    if diverging {
        w.put_tagged(0, |w| data.diverging_epoch.write(w, format));
    }
    if leader {
        w.put_tagged(1, |w| data.current_leader.write(w, format));
    }
    if snapshot {
        w.put_tagged(2, |w| data.snapshot_id.write(w, format));
    }
    if readable {
        w.put_tagged(10000, |w| w.put_i64(data.readable_from));
    }
}
