//! The definition, validation and description of a fault.

use super::names::passes_filter;
use super::{Effect, Request, Trouble, is_one, one};
use crate::Error;
use crate::timeline::printable;
use highwater_protocol::ErrorCode;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::time::Duration;

const DEFAULT_MS: u32 = 1000;
/// How many partitions a topic gets under [`FaultEffect::MorePartitions`].
pub(crate) const MORE_PARTITIONS: i32 = 3;
/// The `test` of a fault that hits only requests outside all tests.
pub(crate) const BETWEEN_TESTS: &str = "(between tests)";
/// The kind of a refusal that clients do not retry.
pub(crate) const REFUSE_NON_RETRIABLE: &str = "refuse-for-good";

/// The effect of a [`Fault`] on a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum FaultEffect {
    /// See [`Effect::Refuse`].
    Refuse,
    /// See [`Effect::LoseRequest`].
    LoseRequest,
    /// See [`Effect::LoseAnswer`]. Also available as [`FaultEffect::LoseResponse`].
    #[serde(alias = "lose-response")]
    LoseAnswer,
    /// See [`Effect::TimeOut`].
    #[serde(alias = "timeout")]
    TimeOut,
    /// See [`Effect::Delay`].
    Delay,
    /// See [`Effect::Duplicate`].
    Duplicate,
    /// See [`Effect::KillNode`].
    KillNode,
    /// See [`Effect::Rebalance`]. After a fetch, the group drops the member that has just got the records.
    Rebalance,
    /// The request waits, and is then refused once. The requests after it overtake its retry.
    RefuseLate,
    /// For the fault's duration, fetches return no records of the selected partitions. Other partitions are
    /// unaffected.
    Hold,
    /// Topics that are created without a number of partitions get three.
    MorePartitions,
    /// The [services](crate::Service) are killed just before this request of theirs, and restart.
    KillService,
    /// A service's request is executed, and the services are killed before the response. They restart.
    KillServiceAfter,
}

/// A failure to inject: a selection of requests, and an effect on them.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct Fault {
    /// Only requests during this test.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub test: Option<String>,
    /// The kind of request.
    pub request: Request,
    /// The effect on the request.
    pub effect: FaultEffect,
    /// See [`Trouble::nth`].
    #[serde(default = "one")]
    pub nth: u32,
    /// See [`Trouble::times`].
    #[serde(default = "one", skip_serializing_if = "is_one")]
    pub times: u32,
    /// Only requests with this `client.id`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub client: Option<String>,
    /// Only requests of this group.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub group: Option<String>,
    /// Only requests for this topic.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub topic: Option<String>,
    /// Selects one of the groups that match `group`, or else of the topics that match `topic`. They are numbered
    /// from 1, in the order of their first requests in the test or the run. With this field, `*` in that name
    /// matches any text.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub which: Option<u32>,
    /// Only requests for this partition.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub partition: Option<i32>,
    /// Waits for a request whose connection has already had a response, besides that to ApiVersions.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub established: bool,
    /// See [`Trouble::ms`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ms: Option<u32>,
    /// See [`Trouble::error`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

impl From<Effect> for FaultEffect {
    fn from(effect: Effect) -> Self {
        match effect {
            Effect::Refuse => Self::Refuse,
            Effect::LoseRequest => Self::LoseRequest,
            Effect::LoseAnswer => Self::LoseAnswer,
            Effect::TimeOut => Self::TimeOut,
            Effect::Delay => Self::Delay,
            Effect::Duplicate => Self::Duplicate,
            Effect::KillNode => Self::KillNode,
            Effect::Rebalance => Self::Rebalance,
        }
    }
}

impl FaultEffect {
    /// The preferred name of [`FaultEffect::LoseAnswer`].
    #[allow(non_upper_case_globals, reason = "it is an alias of a variant")]
    pub const LoseResponse: Self = Self::LoseAnswer;

    const fn released(self) -> Option<Effect> {
        Some(match self {
            Self::Refuse => Effect::Refuse,
            Self::LoseRequest => Effect::LoseRequest,
            Self::LoseAnswer => Effect::LoseAnswer,
            Self::TimeOut => Effect::TimeOut,
            Self::Delay => Effect::Delay,
            Self::Duplicate => Effect::Duplicate,
            Self::KillNode => Effect::KillNode,
            Self::Rebalance => Effect::Rebalance,
            Self::RefuseLate
            | Self::Hold
            | Self::MorePartitions
            | Self::KillService
            | Self::KillServiceAfter => return None,
        })
    }

    #[cfg(not(madsim))]
    pub(crate) const fn kills_service(self) -> bool {
        matches!(self, Self::KillService | Self::KillServiceAfter)
    }

    /// Whether the client gets an error code.
    pub(crate) const fn has_error(self) -> bool {
        matches!(self, Self::Refuse | Self::RefuseLate | Self::TimeOut)
    }

    /// The effect's name in JSON and in generated replay files.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Refuse => "refuse",
            Self::LoseRequest => "lose-request",
            Self::LoseAnswer => "lose-answer",
            Self::TimeOut => "time-out",
            Self::Delay => "delay",
            Self::Duplicate => "duplicate",
            Self::KillNode => "kill-node",
            Self::Rebalance => "rebalance",
            Self::RefuseLate => "refuse-late",
            Self::Hold => "hold",
            Self::MorePartitions => "more-partitions",
            Self::KillService => "kill-service",
            Self::KillServiceAfter => "kill-service-after",
        }
    }
}

impl From<Trouble> for Fault {
    fn from(trouble: Trouble) -> Self {
        let Trouble { request, effect, nth, times, client, group, topic, partition, ms, error } = trouble;
        Self { nth, times, client, group, topic, partition, ms, error, ..Self::new(request, effect.into()) }
    }
}

impl Fault {
    /// Creates a fault that hits the next request of this type from any client.
    pub const fn new(request: Request, effect: FaultEffect) -> Self {
        Self {
            test: None,
            request,
            effect,
            nth: 1,
            times: 1,
            client: None,
            group: None,
            topic: None,
            which: None,
            partition: None,
            established: false,
            ms: None,
            error: None,
        }
    }

    /// Converts to a [`Trouble`], if that type can represent the whole fault.
    pub fn to_trouble(&self) -> Option<Trouble> {
        let has_later_field = self.test.is_some() || self.which.is_some() || self.established;
        if has_later_field { None } else { self.nearest_trouble() }
    }

    /// Renumbers the fault for display, given the number of the first request that it hit.
    pub(crate) fn observed_at(&self, position: u32) -> Self {
        let is_later = position > self.nth && self.effect != FaultEffect::MorePartitions;
        let fault = self.clone();
        if is_later { Self { nth: position, established: false, ..fault } } else { fault }
    }

    /// Converts to a [`Trouble`], dropping `test`, `which` and `established`. Returns `None` if [`Effect`] lacks
    /// the effect.
    pub(crate) fn nearest_trouble(&self) -> Option<Trouble> {
        let Self { request, effect, nth, times, client, group, topic, partition, ms, error, .. } =
            self.clone();
        Some(Trouble {
            request,
            effect: effect.released()?,
            nth,
            times,
            client,
            group,
            topic,
            partition,
            ms,
            error,
        })
    }

    /// The name of its effect, or `refuse-for-good` for a refusal that clients do not retry.
    pub fn kind(&self) -> &'static str {
        let is_non_retriable = self.named_error().is_some_and(|code| !code.is_retriable());
        if self.effect == FaultEffect::Refuse && is_non_retriable {
            REFUSE_NON_RETRIABLE
        } else {
            self.effect.name()
        }
    }

    /// Rejects a fault that can never fire, because its test would pass without testing anything.
    pub(crate) fn check(&self) -> Result<(), Error> {
        self.selection_error().or_else(|| self.effect_error()).map_or(Ok(()), |reason| Err(Error(reason)))
    }

    fn selection_error(&self) -> Option<String> {
        let request = self.request;
        if self.nth == 0 || self.times == 0 {
            Some("nth and times begin with 1".to_owned())
        } else if self.which == Some(0) {
            Some("which begins with 1".to_owned())
        } else if self.which.is_some() && self.group.is_none() && self.topic.is_none() {
            Some(
                "which counts the names that match a group or a topic: add one, such as topic = \"*\""
                    .to_owned(),
            )
        } else if self.group.is_some() && !request.has_group() {
            Some(format!("{request:?} names no group: choose it by client"))
        } else if (self.topic.is_some() || self.partition.is_some()) && !request.has_partitions() {
            Some(format!("{request:?} cannot be chosen by topic or partition"))
        } else {
            None
        }
    }

    fn effect_error(&self) -> Option<String> {
        use FaultEffect::{Hold, MorePartitions, Rebalance};
        let Self { request, effect, .. } = *self;
        let has_member =
            request == Request::Fetch || (request.has_group() && request != Request::OffsetFetch);
        if effect == Rebalance && !has_member {
            Some(format!("{request:?} names no member, so it cannot cause a rebalance: try OffsetCommit"))
        } else if effect == Hold && request != Request::Fetch {
            Some("hold applies only to fetches: write request = \"Fetch\"".to_owned())
        } else if effect == MorePartitions && *self != Self::new(Request::Produce, MorePartitions) {
            Some(
                "more-partitions applies to the whole cluster: give it request = \"Produce\" and nothing else"
                    .to_owned(),
            )
        } else if self.error.is_some() && !effect.has_error() {
            Some("only the effects refuse, refuse-late and time-out have an error".to_owned())
        } else if let (Some(name), None) = (&self.error, self.named_error()) {
            Some(format!("{name} is not a Kafka error; names look like NOT_ENOUGH_REPLICAS"))
        } else {
            None
        }
    }

    fn named_error(&self) -> Option<ErrorCode> {
        let name = self.error.as_ref()?;
        ErrorCode::ALL.iter().copied().find(|code| code.is_error() && code.name().eq_ignore_ascii_case(name))
    }

    pub(crate) fn error_code(&self) -> ErrorCode {
        self.named_error().unwrap_or(match (self.request, self.effect) {
            (Request::Produce, FaultEffect::TimeOut) => ErrorCode::RequestTimedOut,
            (Request::Produce, _) => ErrorCode::NotEnoughReplicas,
            (Request::Fetch, _) => ErrorCode::NotLeaderOrFollower,
            // librdkafka does not retry after any other error.
            (Request::OffsetFetch, _) => ErrorCode::CoordinatorLoadInProgress,
            (Request::ShareFetch | Request::ShareAcknowledge, _) => ErrorCode::ShareSessionNotFound,
            _ => ErrorCode::CoordinatorNotAvailable,
        })
    }

    pub(crate) fn duration(&self) -> Duration {
        Duration::from_millis(self.ms.unwrap_or(DEFAULT_MS).into())
    }

    /// Whether the fault keeps hitting requests for its whole duration.
    pub(crate) fn is_lasting(&self) -> bool {
        self.effect == FaultEffect::Hold || (self.effect == FaultEffect::Refuse && self.ms.is_some())
    }

    /// Describes the effect, as the predicate of a sentence about the request.
    pub(crate) fn describe_effect(&self) -> String {
        let code = self.error_code().name();
        let seconds = self.duration().as_secs_f64();
        match self.effect {
            FaultEffect::Refuse if self.ms.is_some() => format!("is refused with {code} for {seconds} s"),
            FaultEffect::Refuse => format!("is refused with {code}"),
            FaultEffect::RefuseLate => format!("waits {seconds} s, and is then refused with {code}"),
            FaultEffect::LoseRequest => "is lost in transit".to_owned(),
            FaultEffect::LoseAnswer => "is executed, and its response is lost".to_owned(),
            FaultEffect::TimeOut => format!("is executed, but fails with {code}"),
            FaultEffect::Delay => format!("is executed, and its response is {seconds} s late"),
            FaultEffect::Duplicate => "arrives twice".to_owned(),
            FaultEffect::KillNode => {
                format!("is executed, and its node dies for {seconds} s before it responds")
            }
            FaultEffect::Rebalance if self.request == Request::Fetch => {
                "is followed by a rebalance that drops the member".to_owned()
            }
            FaultEffect::Rebalance => "comes just after a rebalance that drops the member".to_owned(),
            FaultEffect::Hold => format!("has records withheld for up to {seconds} s"),
            FaultEffect::MorePartitions => format!("goes to a topic with {MORE_PARTITIONS} partitions"),
            FaultEffect::KillService => "is not sent: the service dies just before it".to_owned(),
            FaultEffect::KillServiceAfter => {
                "is executed, and the service dies before the response".to_owned()
            }
        }
    }

    /// False if the fault is limited to another test.
    #[doc(hidden)]
    pub fn may_hit_test(&self, test: &str) -> bool {
        passes_filter(self.test.as_ref(), test)
    }

    /// Whether the fault is limited to a named test.
    pub(crate) fn targets_a_test(&self) -> bool {
        self.test.as_deref().is_some_and(|test| test != BETWEEN_TESTS)
    }

    /// The warning for a fault that never fired.
    #[doc(hidden)]
    pub fn unfired_warning(&self) -> String {
        format!("this fault never fired: {self}")
    }

    /// The selected group, or else the selected topic, such as `orders-* #3`.
    pub(crate) fn subject(&self) -> Option<String> {
        let name = printable(self.group.as_ref().or(self.topic.as_ref())?);
        Some(match self.which {
            // Most tests have only one such name.
            Some(1) if self.test.is_some() => name,
            Some(which) => format!("{name} #{which}"),
            None => name,
        })
    }
}

fn ordinal(number: u32) -> String {
    let suffix = match (number % 100, number % 10) {
        (11..=13, _) | (_, 0 | 4..) => "th",
        (_, 1) => "st",
        (_, 2) => "nd",
        (_, 3) => "rd",
    };
    format!("{number}{suffix}")
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.effect == FaultEffect::MorePartitions {
            return write!(
                f,
                "Topics that are created without a number of partitions get {MORE_PARTITIONS}."
            );
        }
        let (noun, to) = match self.request {
            Request::Produce => ("write".to_owned(), "to"),
            Request::Fetch => ("fetch".to_owned(), "from"),
            Request::OffsetCommit => ("commit".to_owned(), "for"),
            other => (format!("{other:?}"), "for"),
        };
        let (group, topic) = match self.group {
            Some(_) => (self.subject(), self.topic.clone()),
            None => (None, self.subject()),
        };
        let qualifiers = [
            group.map(|group| format!(" of group {group}")),
            topic.map(|topic| format!(" {to} {topic}")),
            self.partition.map(|partition| format!(" (partition {partition})")),
            self.client.as_ref().map(|client| format!(" by {client}")),
            self.established.then(|| ", or the next on an established connection,".to_owned()),
        ];
        let qualifiers = printable(&qualifiers.into_iter().flatten().collect::<String>());
        match self.test.as_deref() {
            None => f.write_str("The")?,
            Some(BETWEEN_TESTS) => f.write_str("Between tests, the")?,
            Some(test) => write!(f, "In {}, the", printable(test))?,
        }
        write!(f, " {} {noun}{qualifiers} {}", ordinal(self.nth), self.describe_effect())?;
        if self.times > 1 { write!(f, ", {} times.", self.times) } else { f.write_str(".") }
    }
}
