//! Detects consumers that start at the end of a partition. Their fetches are empty, so the timeline would not show
//! them otherwise.

use super::Connection;
use super::frames::LENGTH_BYTES;
use crate::Request;
use crate::timeline::{Disruption, Fact, PartitionName};
use bytes::Bytes;
use highwater_core::sorted::SortedMap;
use highwater_protocol::{Message, Reader, RequestHeader, Uuid, decode_response, messages as wire};

/// The ListOffsets timestamp that requests the end of a partition.
const LATEST: i64 = -1;
const LISTED_MAX: usize = 10_000;

/// The end offset that each `client.id` has received since its last fetch of the partition.
pub(super) type ListedEnds = SortedMap<(String, PartitionName), i64>;

impl Connection {
    pub(super) fn observe_listed_offsets(&self, header: &RequestHeader, body: &Bytes, response: &Bytes) {
        let Ok(request) = wire::ListOffsetsRequest::decode(&mut Reader::new(body), header.version) else {
            return;
        };
        let decoded =
            decode_response::<wire::ListOffsetsRequest>(&response.slice(LENGTH_BYTES..), header.version);
        let Ok((_, response)) = decoded else { return };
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
        for topic in &response.topics {
            for it in &topic.partitions {
                let is_end = timestamps.get(&(&topic.name, it.partition_index)) == Some(&LATEST);
                if is_end && it.offset > 0 {
                    let partition =
                        self.context.partition_name(&topic.name, Uuid::default(), it.partition_index);
                    ends.insert((client.to_owned(), partition), it.offset);
                }
            }
        }
    }

    /// Records a start in the journal only, so that it does not affect any fault's `nth`.
    pub(super) fn observe_fetch_offsets(&self, header: &RequestHeader, body: &Bytes) {
        let shared = &self.proxy.shared;
        if shared.listed_ends.lock().is_empty() {
            return;
        }
        let Ok(request) = wire::FetchRequest::decode(&mut Reader::new(body), header.version) else { return };
        let info = self.request_info(Request::Fetch, header);
        let mut facts = Vec::new();
        for topic in &request.topics {
            for it in &topic.partitions {
                let partition = self.context.partition_name(&topic.topic, topic.topic_id, it.partition);
                let end = shared.listed_ends.lock().remove(&(info.client.to_owned(), partition.clone()));
                if end == Some(it.fetch_offset) {
                    facts.push(Fact::StartedAtEnd { partition, offset: it.fetch_offset });
                }
            }
        }
        if !facts.is_empty() {
            shared.journal.lock().request(info, self.proxy.machine.id, facts, Disruption::default());
        }
    }
}
