//! Keeps the records of some partitions out of an answer to a fetch, as if their leader were slow.

use super::frames::LENGTH_BYTES;
use super::watched::Context;
use crate::timeline::Place;
use bytes::Bytes;
use highwater_protocol::{RequestHeader, decode_response, messages as wire};

/// The answer without the records of `held`. The high watermarks stay, so that no client takes the gap for the end.
pub(super) fn without(held: &[Place], header: &RequestHeader, frame: &Bytes, context: &Context) -> Bytes {
    let decoded = decode_response::<wire::FetchRequest>(&frame.slice(LENGTH_BYTES..), header.version);
    let (_, mut answer) = decoded.expect("the broker writes what our client reads");
    for topic in &mut answer.responses {
        for partition in &mut topic.partitions {
            if held.contains(&context.place(&topic.topic, topic.topic_id, partition.partition_index)) {
                partition.records = Some(Bytes::new());
                partition.aborted_transactions.iter_mut().for_each(Vec::clear);
            }
        }
    }
    header.response().frame(&answer).expect("it was read in this version")
}
