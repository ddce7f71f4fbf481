//! Requests with which members come, stay and go.

use super::watched::{Context, ResponseSummary, Watched};
use crate::Request;
use crate::timeline::{Fact, Identity};
use highwater_protocol::{ErrorCode, Message, Reader, Uuid, messages as wire};

/// All have a group, a member and one error. They differ in the fact that they tell.
macro_rules! membership {
    ($kind:ident, $request:ident, $fact:expr) => {
        impl Watched for wire::$request {
            const KIND: Request = Request::$kind;

            fn member(&self) -> Option<(&str, &str)> {
                Some((&self.group_id, &self.member_id))
            }

            fn refusal(&self, error_code: ErrorCode) -> Self::Response {
                Self::Response { error_code, ..Default::default() }
            }

            fn outcome(&self, answer: &Self::Response, context: &mut Context) -> ResponseSummary {
                let fact: fn(&Self, &Self::Response, &Context) -> Option<Fact> = $fact;
                let Some(fact) = fact(self, answer, context) else {
                    return ResponseSummary::of(answer.error_code, None);
                };
                let member = Identity::member(&self.member_id).map(Fact::Member);
                ResponseSummary::of(answer.error_code, member.into_iter().chain([fact]))
            }
        }
    };
}

membership!(JoinGroup, JoinGroupRequest, |_, answer, _| (answer.error_code != ErrorCode::MemberIdRequired)
    .then_some(Fact::Joined));
membership!(SyncGroup, SyncGroupRequest, |_, answer, context| synced(answer, context));
membership!(LeaveGroup, LeaveGroupRequest, |_, _, _| Some(Fact::Left));
membership!(Heartbeat, HeartbeatRequest, |_, _, _| None);
membership!(Heartbeat, StreamsGroupHeartbeatRequest, |beat, _, context| news(
    beat.member_epoch,
    None,
    context
));
membership!(Heartbeat, ConsumerGroupHeartbeatRequest, |beat, answer, context| {
    news(beat.member_epoch, answer.assignment.as_ref(), context)
});
membership!(Heartbeat, ShareGroupHeartbeatRequest, |beat, answer, context| {
    news(beat.member_epoch, answer.assignment.as_ref(), context)
});

/// Every version of an assignment begins as version 0.
fn synced(answer: &wire::SyncGroupResponse, context: &Context) -> Option<Fact> {
    let mut reader = Reader::new(&answer.assignment);
    reader.i16().ok()?;
    let topics = wire::ConsumerProtocolAssignment::decode(&mut reader, 0).ok()?.assigned_partitions;
    let places = topics
        .iter()
        .flat_map(|it| it.partitions.iter().map(|index| context.place(&it.topic, Uuid::default(), *index)));
    Some(Fact::Assigned(places.collect()))
}

fn news(epoch: i32, assignment: Option<&wire::Assignment>, context: &Context) -> Option<Fact> {
    match (epoch, assignment) {
        (..0, _) => Some(Fact::Left),
        (_, Some(wire::Assignment { topic_partitions: topics })) => {
            let places = topics
                .iter()
                .flat_map(|it| it.partitions.iter().map(|index| context.place("", it.topic_id, *index)));
            Some(Fact::Assigned(places.collect()))
        }
        (_, None) => (epoch == 0).then_some(Fact::Joined),
    }
}
