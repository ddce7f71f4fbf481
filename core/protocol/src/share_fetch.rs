//! Encodes ShareFetch responses as a list of parts, so that records are never copied.
//!
//! The field order follows [`ShareFetchResponse`]. A test compares this module with that declaration.

use bytes::Bytes;

use crate::fetch::ResponsePart;
use crate::field::{Field, Format, Nullable};
use crate::header::ResponseHeader;
use crate::message::Message;
use crate::messages::{ShareFetchResponse, ShareFetchResponsePartitionData};
use crate::reader::Length;
use crate::writer::{EncodeError, Writer};

/// Encodes a ShareFetch response as a complete frame, including its length prefix. Returns the frame as a list
/// of parts in wire order, so that records are not copied. `records` yields the records of each partition in
/// response order; the records fields in `response` are ignored.
pub fn share_fetch_frame<P: ResponsePart>(
    header: ResponseHeader,
    response: &ShareFetchResponse,
    records: impl IntoIterator<Item = Vec<P>>,
) -> Result<Vec<P>, EncodeError> {
    let format = ShareFetchResponse::format(header.version);
    let mut w = header.start_frame();
    let mut records = records.into_iter();
    let mut record_parts: Vec<(usize, P)> = Vec::new();
    response.throttle_time_ms.write(&mut w, format);
    response.error_code.write(&mut w, format);
    write_error_message(&mut w, format, response.error_message.as_ref());
    response.acquisition_lock_timeout_ms.write(&mut w, format);
    w.put_length(Length::Compact, Some(response.responses.len()));
    for topic in &response.responses {
        topic.topic_id.write(&mut w, format);
        w.put_length(Length::Compact, Some(topic.partitions.len()));
        for partition in &topic.partitions {
            let parts = records.next().unwrap_or_default();
            write_partition(&mut w, format, partition, parts, &mut record_parts);
        }
        w.put_uvarint(0);
    }
    response.node_endpoints.write(&mut w, format);
    w.put_uvarint(0);
    w.patch_frame_length(record_parts.iter().map(|(_, part)| part.size()).sum());
    let buffer = w.finish()?;
    Ok(interleave(&buffer, record_parts))
}

fn write_partition<P: ResponsePart>(
    w: &mut Writer,
    format: Format,
    partition: &ShareFetchResponsePartitionData,
    parts: Vec<P>,
    record_parts: &mut Vec<(usize, P)>,
) {
    partition.partition_index.write(w, format);
    partition.error_code.write(w, format);
    write_error_message(w, format, partition.error_message.as_ref());
    partition.acknowledge_error_code.write(w, format);
    write_error_message(w, format, partition.acknowledge_error_message.as_ref());
    partition.current_leader.write(w, format);
    w.put_length(Length::Compact, Some(parts.iter().map(ResponsePart::size).sum()));
    let position = w.len();
    record_parts.extend(parts.into_iter().filter(|part| part.size() > 0).map(|part| (position, part)));
    partition.acquired_records.write(w, format);
    w.put_uvarint(0);
}

fn write_error_message(w: &mut Writer, format: Format, message: Option<&String>) {
    match message {
        Some(message) => message.write_nullable(w, format),
        None => String::write_null(w, format),
    }
}

/// Merges the encoded fields of a response in `buffer` with its records: splits `buffer` at the positions in
/// `record_parts`, and inserts each records part there. Returns all parts in wire order.
fn interleave<P: ResponsePart>(buffer: &Bytes, record_parts: Vec<(usize, P)>) -> Vec<P> {
    let mut parts = Vec::with_capacity(2 * record_parts.len() + 1);
    let mut written = 0;
    for (position, part) in record_parts {
        if position > written {
            parts.push(P::from(buffer.slice(written..position)));
            written = position;
        }
        parts.push(part);
    }
    if written < buffer.len() {
        parts.push(P::from(buffer.slice(written..)));
    }
    parts
}
