//! Share groups' requests to the leaders of partitions: ShareFetch and ShareAcknowledge (KIP-932). Those to the group's
//! coordinator are in `api/groups`.

mod acknowledge;
mod fetch;
mod pending;
mod response;

pub(super) use acknowledge::acknowledge;
pub(super) use fetch::fetch;
pub(super) use pending::Pending;

use super::Call;
use crate::api::authorization::Access;
use crate::api::authorization::Operation::Read;
use highwater_core::ids::{Offset, PartitionIndex, TopicId, TopicPartition};
use highwater_core::security::Resource;
use highwater_core::share::{Acknowledgement, FailureReason, Kind, ShareSessionKey};
use highwater_protocol::messages::AcknowledgementBatch;
use highwater_protocol::topics::TopicRef;
use highwater_protocol::{ErrorCode, Uuid};
use std::sync::Arc;

/// From this version on members ask for more time (KIP-1222) and say how strict their limits are (KIP-1206).
const RENEW_SINCE: i16 = 2;

/// Whose session a request belongs to, or why it belongs to none.
fn session_of(
    broker: &Access,
    group_id: Option<String>,
    member_id: Option<String>,
) -> Result<ShareSessionKey, (ErrorCode, &'static str)> {
    if !broker.serves_share_groups() {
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

/// What members hear while not every broker of the cluster knows share groups.
pub(super) const NOT_FINALIZED: &str =
    "This cluster has no share groups yet: its operator is to set the feature share.version to 1.";

fn may_read(broker: &Access, at: TopicPartition) -> Result<(), ErrorCode> {
    broker.check_topic(Read, TopicRef::Id(Uuid(at.topic_id.0)))
}

fn partition_of(topic_id: Uuid, index: i32) -> TopicPartition {
    TopicPartition { topic_id: TopicId(topic_id.0), partition: PartitionIndex(index) }
}

/// What a request says became of records; `None` if it has a word that its version does not know.
fn acknowledgements(batches: &[AcknowledgementBatch], may_renew: bool) -> Option<Vec<Acknowledgement>> {
    let kind = |number: &i8| Kind::of(*number).filter(|kind| may_renew || *kind != Kind::Renew);
    let each = batches.iter().map(|batch| {
        let kind = |number: &i8| match kind(number) {
            Some(Kind::Release) if batch.is_untried => Some(Kind::Return),
            kind => kind,
        };
        let kinds: Option<Vec<Kind>> = batch.acknowledge_types.iter().map(kind).collect();
        let (first, last) = (Offset(batch.first_offset), Offset(batch.last_offset));
        let exit_code = Some(batch.reason.exit_code).filter(|code| *code >= 0);
        let reason = FailureReason::new(exit_code, batch.reason.text.as_str());
        let reason = (!reason.is_empty()).then(|| Arc::new(reason));
        Some(Acknowledgement { first, last, kinds: kinds?, reason })
    });
    each.collect()
}

/// Remembers by which connection a member speaks, so that its session ends with it.
fn remember(call: &mut Call<'_>, key: &ShareSessionKey) {
    let sessions = &mut call.conn.state.share_sessions;
    if !sessions.contains(key) {
        sessions.push(key.clone());
    }
}
