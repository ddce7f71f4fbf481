//! Encodes ShareFetch responses as a list of parts, so that records are never copied.
//!
//! The field order follows [`ShareFetchResponse`]. A test compares this module with that declaration.

use bytes::Bytes;

use crate::fetch::Piece;
use crate::field::{Field, Format, Nullable};
use crate::header::ResponseHeader;
use crate::message::Message;
use crate::messages::{ShareFetchResponse, ShareFetchResponsePartitionData};
use crate::reader::Length;
use crate::writer::{EncodeError, Writer};

/// Encodes a ShareFetch response as the parts of a complete frame, including its length prefix. `records`
/// yields the records of each partition in response order; the records fields in `response` are ignored.
pub fn share_fetch_frame<P: Piece>(
    header: ResponseHeader,
    response: &ShareFetchResponse,
    records: impl IntoIterator<Item = Vec<P>>,
) -> Result<Vec<P>, EncodeError> {
    let format = ShareFetchResponse::format(header.version);
    let mut w = header.begin_frame();
    let mut records = records.into_iter();
    let mut placed: Vec<(usize, P)> = Vec::new();
    response.throttle_time_ms.write(&mut w, format);
    response.error_code.write(&mut w, format);
    write_message(&mut w, format, response.error_message.as_ref());
    response.acquisition_lock_timeout_ms.write(&mut w, format);
    w.put_length(Length::Compact, Some(response.responses.len()));
    for topic in &response.responses {
        topic.topic_id.write(&mut w, format);
        w.put_length(Length::Compact, Some(topic.partitions.len()));
        for partition in &topic.partitions {
            let pieces = records.next().unwrap_or_default();
            write_partition(&mut w, format, partition, pieces, &mut placed);
        }
        w.put_uvarint(0);
    }
    response.node_endpoints.write(&mut w, format);
    w.put_uvarint(0);
    w.patch_frame_length(placed.iter().map(|(_, piece)| piece.size()).sum());
    let buffer = w.finish()?;
    Ok(woven(&buffer, placed))
}

fn write_partition<P: Piece>(
    w: &mut Writer,
    format: Format,
    partition: &ShareFetchResponsePartitionData,
    pieces: Vec<P>,
    placed: &mut Vec<(usize, P)>,
) {
    partition.partition_index.write(w, format);
    partition.error_code.write(w, format);
    write_message(w, format, partition.error_message.as_ref());
    partition.acknowledge_error_code.write(w, format);
    write_message(w, format, partition.acknowledge_error_message.as_ref());
    partition.current_leader.write(w, format);
    w.put_length(Length::Compact, Some(pieces.iter().map(Piece::size).sum()));
    let place = w.len();
    placed.extend(pieces.into_iter().filter(|piece| piece.size() > 0).map(|piece| (place, piece)));
    partition.acquired_records.write(w, format);
    w.put_uvarint(0);
}

fn write_message(w: &mut Writer, format: Format, message: Option<&String>) {
    match message {
        Some(message) => message.write_nullable(w, format),
        None => String::write_null(w, format),
    }
}

/// Splits `buffer` at the positions in `record_parts` and inserts each part there. Returns all parts in wire
/// order.
fn woven<P: Piece>(buffer: &Bytes, placed: Vec<(usize, P)>) -> Vec<P> {
    let mut woven = Vec::with_capacity(2 * placed.len() + 1);
    let mut written = 0;
    for (at, piece) in placed {
        if at > written {
            woven.push(P::from(buffer.slice(written..at)));
            written = at;
        }
        woven.push(piece);
    }
    if written < buffer.len() {
        woven.push(P::from(buffer.slice(written..)));
    }
    woven
}
