//! Removes the records of some partitions from a fetch response, as if their leader were slow.

use super::frames::LENGTH_BYTES;
use super::watched::ConnectionContext;
use crate::timeline::PartitionName;
use bytes::Bytes;
use highwater_protocol::{RequestHeader, decode_response, messages as wire};

/// Returns the response without the records of `held`. The high watermarks remain, so that no client mistakes the
/// gap for the end of the log.
pub(super) fn without(
    held: &[PartitionName],
    header: &RequestHeader,
    frame: &Bytes,
    context: &ConnectionContext,
) -> Bytes {
    let decoded = decode_response::<wire::FetchRequest>(&frame.slice(LENGTH_BYTES..), header.version);
    let (_, mut response) = decoded.expect("the broker writes what our client reads");
    for topic in &mut response.responses {
        for data in &mut topic.partitions {
            if held.contains(&context.partition_name(&topic.topic, topic.topic_id, data.partition_index)) {
                data.records = Some(Bytes::new());
                data.aborted_transactions.iter_mut().for_each(Vec::clear);
            }
        }
    }
    header.response().frame(&response).expect("it was read in this version")
}
