//! Handles the requests that share group members send to partition leaders: ShareFetch and ShareAcknowledge
//! (KIP-932). Requests to the group coordinator are handled in `api/groups`.

mod acknowledge;
mod fetch;
mod pending;
mod response;

pub(super) use acknowledge::acknowledge;
pub(super) use fetch::fetch;
pub(super) use pending::PendingShareFetch;

use super::RequestCall;
use crate::api::authorization::BrokerAccess;
use crate::api::authorization::Operation::Read;
use highwater_core::ids::{Offset, PartitionIndex, TopicId, TopicPartition};
use highwater_core::security::Resource;
use highwater_core::share::{Acknowledgement, AcknowledgementKind, FailureReason, ShareSessionKey};
use highwater_protocol::messages::AcknowledgementBatch;
use highwater_protocol::topics::TopicRef;
use highwater_protocol::{ErrorCode, Uuid};
use std::sync::Arc;

/// The first version of ShareFetch and ShareAcknowledge in which members can renew acquisition locks (KIP-1222)
/// and choose whether their record limit is strict (KIP-1206).
const RENEW_SINCE: i16 = 2;

/// Returns the key of the share session that a request belongs to. Fails with an error code and message if
/// share groups are disabled, an id is missing, or the caller may not read the group.
fn session_key(
    broker: &BrokerAccess,
    group_id: Option<String>,
    member_id: Option<String>,
) -> Result<ShareSessionKey, (ErrorCode, &'static str)> {
    if !broker.can_serve_share_groups() {
        return Err((ErrorCode::UnsupportedVersion, NOT_FINALIZED));
    }
    match (group_id.unwrap_or_default(), member_id.unwrap_or_default()) {
        (group_id, member_id) if !group_id.is_empty() && !member_id.is_empty() => {
            broker
                .check(Read, Resource::group(&group_id))
                .map_err(|code| (code, "The user lacks the read permission on this group."))?;
            Ok((group_id, member_id))
        }
        _ => Err((ErrorCode::InvalidRequest, "The id of the group or of the member is missing.")),
    }
}

/// The error message for share group members until the feature `share.version` is finalized, which requires
/// every broker to support share groups.
pub(super) const NOT_FINALIZED: &str =
    "This cluster has no share groups yet: its operator is to set the feature share.version to 1.";

fn authorize_read(broker: &BrokerAccess, topic_partition: TopicPartition) -> Result<(), ErrorCode> {
    broker.check_topic(Read, TopicRef::Id(Uuid(topic_partition.topic_id.0)))
}

fn topic_partition_of(topic_id: Uuid, index: i32) -> TopicPartition {
    TopicPartition { topic_id: TopicId(topic_id.0), partition: PartitionIndex(index) }
}

/// Converts a request's acknowledgement batches. Returns `None` if an acknowledge type is unknown, or is a
/// renewal although `may_renew` is false.
fn parse_acknowledgements(batches: &[AcknowledgementBatch], may_renew: bool) -> Option<Vec<Acknowledgement>> {
    let kind = |number: &i8| {
        AcknowledgementKind::from_code(*number)
            .filter(|kind| may_renew || *kind != AcknowledgementKind::Renew)
    };
    let parsed = batches.iter().map(|batch| {
        let kind = |number: &i8| match kind(number) {
            Some(AcknowledgementKind::Release) if batch.is_untried => Some(AcknowledgementKind::Return),
            kind => kind,
        };
        let kinds: Option<Vec<AcknowledgementKind>> = batch.acknowledge_types.iter().map(kind).collect();
        let (first, last) = (Offset(batch.first_offset), Offset(batch.last_offset));
        let exit_code = Some(batch.reason.exit_code).filter(|code| *code >= 0);
        let reason = FailureReason::new(exit_code, batch.reason.text.as_str());
        let reason = (!reason.is_empty()).then(|| Arc::new(reason));
        Some(Acknowledgement { first, last, kinds: kinds?, reason })
    });
    parsed.collect()
}

/// Records that a share session uses the caller's connection, so that the session ends when the connection
/// closes.
fn bind_session_to_connection(call: &mut RequestCall<'_>, key: &ShareSessionKey) {
    let sessions = &mut call.conn.state.share_sessions;
    if !sessions.contains(key) {
        sessions.push(key.clone());
    }
}
