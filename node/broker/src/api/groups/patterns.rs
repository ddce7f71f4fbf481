//! Finds the topics that match the subscription pattern in a consumer's heartbeat. The matching runs on a
//! worker that divides its time among all pending patterns.

use super::assigned::{reject_consumer_heartbeat, submit_consumer_heartbeat};
use crate::api::Responder;
use crate::api::authorization::BrokerAccess;
use crate::runtime::time_slicing::{TaskAborted, TimeSlicedTask};
use highwater_core::coordinator::group::assigned::{HeartbeatContext, PatternMatcher};
use highwater_protocol::ErrorCode;
use highwater_protocol::messages::ConsumerGroupHeartbeatRequest;

/// A worker job that matches a heartbeat's subscription pattern against the cluster's topics, and then
/// resubmits the heartbeat to its coordinator.
pub(super) struct PatternMatchJob {
    pub(super) broker: BrokerAccess,
    pub(super) context: HeartbeatContext,
    pub(super) request: ConsumerGroupHeartbeatRequest,
    pub(super) responder: Responder,
    pub(super) state: PatternMatchState,
}

/// The progress of a [`PatternMatchJob`], which finds the topics that match a consumer's subscription pattern.
/// The first step compiles the regular expression, and moves from `Uncompiled` to `Matching` or `Invalid`.
/// Later steps match topic names.
pub(super) enum PatternMatchState {
    Uncompiled(String),
    Matching(PatternMatcher),
    /// The consumer's subscription pattern is not a valid regular expression. Holds the error message.
    Invalid(String),
}

impl TimeSlicedTask for PatternMatchJob {
    fn step(&mut self) -> bool {
        let image = &self.context.environment.image;
        match &mut self.state {
            PatternMatchState::Uncompiled(pattern) => {
                self.state = PatternMatcher::start(std::mem::take(pattern), image)
                    .map_or_else(PatternMatchState::Invalid, PatternMatchState::Matching);
                true
            }
            PatternMatchState::Matching(matcher) => {
                matcher.step(image, |topic| self.broker.can_describe_topic(topic))
            }
            PatternMatchState::Invalid(_) => false,
        }
    }

    fn is_awaited(&self) -> bool {
        !self.responder.is_closed()
    }

    fn finish(self, outcome: Result<(), TaskAborted>) {
        let Self { broker, context, request, responder, state } = self;
        let (code, reason) = match (state, outcome) {
            (PatternMatchState::Invalid(reason), _) => (ErrorCode::InvalidRegularExpression, reason),
            (PatternMatchState::Matching(matcher), Ok(())) => {
                let context = HeartbeatContext { matches: Some(matcher.finish()), ..context };
                return submit_consumer_heartbeat(&broker, context, request, responder);
            }
            (_, Err(TaskAborted::TimeLimitExceeded(time))) => (
                ErrorCode::InvalidRegularExpression,
                format!(
                    "The pattern takes more than {time:?} to match the cluster's topics. Use a simpler one."
                ),
            ),
            (_, Err(TaskAborted::Busy)) => {
                (ErrorCode::CoordinatorLoadInProgress, "The broker is busy with other patterns.".to_owned())
            }
            (PatternMatchState::Uncompiled(_), Ok(())) => unreachable!("the first step compiles the pattern"),
        };
        if outcome.is_err()
            && let Some(suppressed) = broker.check_log_rate_limit(format!("pattern of {}", request.group_id))
        {
            let (group, client) = (&request.group_id, &context.client_id);
            tracing::warn!(
                group,
                client,
                suppressed,
                "failed to match a consumer's subscription pattern: {reason}"
            );
        }
        reject_consumer_heartbeat(responder, (code, Some(reason)));
    }
}
