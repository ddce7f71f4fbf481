//! Rewrites fetch responses for the effects that withhold records.

use super::frames::LENGTH_BYTES;
use super::watched::ConnectionContext;
use crate::timeline::PartitionName;
use bytes::Bytes;
use highwater_protocol::{ErrorCode, RequestHeader, decode_response, messages as wire};

/// Returns the response without the records of `held`. The high watermarks remain, so that no client mistakes the
/// gap for the end of the log.
pub(super) fn without(
    held: &[PartitionName],
    header: &RequestHeader,
    frame: &Bytes,
    context: &ConnectionContext,
) -> Bytes {
    rewrite(header, frame, |response| {
        for topic in &mut response.responses {
            for data in &mut topic.partitions {
                if held.contains(&context.partition_name(&topic.topic, topic.topic_id, data.partition_index))
                {
                    remove_records(data);
                }
            }
        }
    })
}

/// Returns the response with an error in place of its records. A refusal cannot be built from the request, because
/// a fetch in a session may name no partition.
pub(super) fn refused(error_code: ErrorCode, header: &RequestHeader, frame: &Bytes) -> Bytes {
    rewrite(header, frame, |response| {
        let is_session_error =
            matches!(error_code, ErrorCode::FetchSessionIdNotFound | ErrorCode::InvalidFetchSessionEpoch);
        if is_session_error && response.session_id != 0 {
            *response = wire::FetchResponse { error_code, ..Default::default() };
        }
        for data in response.responses.iter_mut().flat_map(|topic| &mut topic.partitions) {
            data.error_code = error_code;
            data.high_watermark = -1;
            remove_records(data);
        }
    })
}

fn remove_records(data: &mut wire::PartitionData) {
    data.records = Some(Bytes::new());
    data.aborted_transactions.iter_mut().for_each(Vec::clear);
}

fn rewrite(header: &RequestHeader, frame: &Bytes, edit: impl FnOnce(&mut wire::FetchResponse)) -> Bytes {
    let decoded = decode_response::<wire::FetchRequest>(&frame.slice(LENGTH_BYTES..), header.version);
    let (_, mut response) = decoded.expect("the broker writes what our client reads");
    edit(&mut response);
    header.response().frame(&response).expect("it was read in this version")
}
