//! Group membership requests.

use super::watched::{ConnectionContext, ObservedRequest, ResponseSummary};
use crate::Request;
use crate::timeline::{Fact, Identity};
use highwater_protocol::{ErrorCode, Message, Reader, Uuid, messages as wire};

/// Each of these requests has a group, a member and one error code. `$fact` extracts its fact for the timeline.
macro_rules! membership {
    ($kind:ident, $request:ident, $fact:expr) => {
        impl ObservedRequest for wire::$request {
            const KIND: Request = Request::$kind;

            fn member(&self) -> Option<(&str, &str)> {
                Some((&self.group_id, &self.member_id))
            }

            fn refusal(&self, error_code: ErrorCode) -> Self::Response {
                Self::Response { error_code, ..Default::default() }
            }

            fn summarize(
                &self,
                response: &Self::Response,
                context: &mut ConnectionContext,
            ) -> ResponseSummary {
                let fact: fn(&Self, &Self::Response, &ConnectionContext) -> Option<Fact> = $fact;
                let Some(fact) = fact(self, response, context) else {
                    return ResponseSummary::of(response.error_code, None);
                };
                let member = Identity::member(&self.member_id).map(Fact::Member);
                ResponseSummary::of(response.error_code, member.into_iter().chain([fact]))
            }
        }
    };
}

membership!(JoinGroup, JoinGroupRequest, |_, response, _| (response.error_code
    != ErrorCode::MemberIdRequired)
    .then_some(Fact::Joined));
membership!(SyncGroup, SyncGroupRequest, |_, response, context| assignment_of(response, context));
membership!(LeaveGroup, LeaveGroupRequest, |_, _, _| Some(Fact::Left));
membership!(Heartbeat, HeartbeatRequest, |_, _, _| None);
membership!(Heartbeat, StreamsGroupHeartbeatRequest, |heartbeat, _, context| membership_change(
    heartbeat.member_epoch,
    None,
    context
));
membership!(Heartbeat, ConsumerGroupHeartbeatRequest, |heartbeat, response, context| {
    membership_change(heartbeat.member_epoch, response.assignment.as_ref(), context)
});
membership!(Heartbeat, ShareGroupHeartbeatRequest, |heartbeat, response, context| {
    membership_change(heartbeat.member_epoch, response.assignment.as_ref(), context)
});

/// Decodes the assignment as version 0, which is a prefix of every later version.
fn assignment_of(response: &wire::SyncGroupResponse, context: &ConnectionContext) -> Option<Fact> {
    let mut reader = Reader::new(&response.assignment);
    reader.i16().ok()?;
    let topics = wire::ConsumerProtocolAssignment::decode(&mut reader, 0).ok()?.assigned_partitions;
    let partitions = topics.iter().flat_map(|it| {
        it.partitions.iter().map(|index| context.partition_name(&it.topic, Uuid::default(), *index))
    });
    Some(Fact::Assigned(partitions.collect()))
}

fn membership_change(
    epoch: i32,
    assignment: Option<&wire::Assignment>,
    context: &ConnectionContext,
) -> Option<Fact> {
    match (epoch, assignment) {
        (..0, _) => Some(Fact::Left),
        (_, Some(wire::Assignment { topic_partitions: topics })) => {
            let partitions = topics.iter().flat_map(|it| {
                it.partitions.iter().map(|index| context.partition_name("", it.topic_id, *index))
            });
            Some(Fact::Assigned(partitions.collect()))
        }
        (_, None) => (epoch == 0).then_some(Fact::Joined),
    }
}
