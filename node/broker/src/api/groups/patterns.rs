//! Finds the topics that match the subscription pattern in a consumer's heartbeat. The matching runs on a
//! worker that divides its time among all pending patterns.

use super::assigned::{pass_on, refuse_consumer};
use crate::api::Responder;
use crate::api::authorization::Access;
use crate::runtime::turns::{Steps, Unfinished};
use highwater_core::coordinator::group::assigned::{HeartbeatContext, Matching};
use highwater_protocol::ErrorCode;
use highwater_protocol::messages::ConsumerGroupHeartbeatRequest;

/// A worker job that matches a heartbeat's subscription pattern against the cluster's topics, and then
/// resubmits the heartbeat to its coordinator.
pub(super) struct Subscription {
    pub(super) broker: Access,
    pub(super) context: HeartbeatContext,
    pub(super) request: ConsumerGroupHeartbeatRequest,
    pub(super) responder: Responder,
    pub(super) stage: Stage,
}

/// The progress of a [`PatternMatchJob`]. The first step compiles the pattern, and moves from `Uncompiled` to
/// `Matching` or `Invalid`. Later steps advance the matcher.
pub(super) enum Stage {
    Text(String),
    Matching(Matching),
    /// The pattern failed to compile. Holds the error message.
    Invalid(String),
}

impl Steps for Subscription {
    fn step(&mut self) -> bool {
        let image = &self.context.environment.image;
        match &mut self.stage {
            Stage::Text(pattern) => {
                self.stage = Matching::begin(std::mem::take(pattern), image)
                    .map_or_else(Stage::Invalid, Stage::Matching);
                true
            }
            Stage::Matching(matching) => matching.step(image, |topic| self.broker.shows(topic)),
            Stage::Invalid(_) => false,
        }
    }

    fn is_awaited(&self) -> bool {
        !self.responder.is_closed()
    }

    fn finish(self, outcome: Result<(), Unfinished>) {
        let Self { broker, context, request, responder, stage } = self;
        let (code, why) = match (stage, outcome) {
            (Stage::Invalid(why), _) => (ErrorCode::InvalidRegularExpression, why),
            (Stage::Matching(matching), Ok(())) => {
                let context = HeartbeatContext { matches: Some(matching.finish()), ..context };
                return pass_on(&broker, context, request, responder);
            }
            (_, Err(Unfinished::TooCostly(time))) => (
                ErrorCode::InvalidRegularExpression,
                format!(
                    "The pattern takes more than {time:?} to match the cluster's topics. Use a simpler one."
                ),
            ),
            (_, Err(Unfinished::Busy)) => {
                (ErrorCode::CoordinatorLoadInProgress, "The broker is busy with other patterns.".to_owned())
            }
            (Stage::Text(_), Ok(())) => unreachable!("the first step compiles the pattern"),
        };
        if outcome.is_err()
            && let Some(suppressed) = broker.notice_is_due(format!("pattern of {}", request.group_id))
        {
            let (group, client) = (&request.group_id, &context.client_id);
            tracing::warn!(group, client, suppressed, "failed to match a consumer's subscription pattern: {why}");
        }
        refuse_consumer(responder, (code, Some(why)));
    }
}
