//! Notices consumers that start at the end of a partition. Their fetches bring no record, so nothing else would show them.

use super::Connection;
use super::frames::LENGTH_BYTES;
use crate::Request;
use crate::timeline::{Fact, Mishap, Place};
use bytes::Bytes;
use highwater_core::sorted::SortedMap;
use highwater_protocol::{Message, Reader, RequestHeader, Uuid, decode_response, messages as wire};

/// The timestamp by which ListOffsets asks for the end of a partition.
const LATEST: i64 = -1;
const LISTED_MAX: usize = 10_000;

/// The latest offsets that each `client.id` was told since its last fetch of the partition.
pub(super) type ListedEnds = SortedMap<(String, Place), i64>;

impl Connection {
    pub(super) fn see_listed_offsets(&self, header: &RequestHeader, body: &Bytes, answer: &Bytes) {
        let Ok(request) = wire::ListOffsetsRequest::decode(&mut Reader::new(body), header.version) else {
            return;
        };
        let decoded =
            decode_response::<wire::ListOffsetsRequest>(&answer.slice(LENGTH_BYTES..), header.version);
        let Ok((_, answer)) = decoded else { return };
        let client = header.client_id.as_deref().unwrap_or_default();
        let mut timestamps = SortedMap::new();
        for topic in &request.topics {
            timestamps
                .extend(topic.partitions.iter().map(|it| ((&topic.name, it.partition_index), it.timestamp)));
        }
        let mut ends = self.proxy.shared.listed_ends.lock();
        // Clients that only watch the lag never fetch.
        if ends.len() >= LISTED_MAX {
            ends.clear();
        }
        for topic in &answer.topics {
            for it in &topic.partitions {
                let is_end = timestamps.get(&(&topic.name, it.partition_index)) == Some(&LATEST);
                if is_end && it.offset > 0 {
                    let place = self.context.place(&topic.name, Uuid::default(), it.partition_index);
                    ends.insert((client.to_owned(), place), it.offset);
                }
            }
        }
    }

    /// Only the journal learns of a start, so it does not change which request a fault counts as the nth.
    pub(super) fn see_fetch_offsets(&self, header: &RequestHeader, body: &Bytes) {
        let shared = &self.proxy.shared;
        if shared.listed_ends.lock().is_empty() {
            return;
        }
        let Ok(request) = wire::FetchRequest::decode(&mut Reader::new(body), header.version) else { return };
        let seen = self.sighting(Request::Fetch, header);
        let mut facts = Vec::new();
        for topic in &request.topics {
            for it in &topic.partitions {
                let place = self.context.place(&topic.topic, topic.topic_id, it.partition);
                let end = shared.listed_ends.lock().remove(&(seen.client.to_owned(), place.clone()));
                if end == Some(it.fetch_offset) {
                    facts.push(Fact::StartedAtEnd { place, offset: it.fetch_offset });
                }
            }
        }
        if !facts.is_empty() {
            shared.journal.lock().request(seen, self.proxy.machine.id, facts, Mishap::default());
        }
    }
}
