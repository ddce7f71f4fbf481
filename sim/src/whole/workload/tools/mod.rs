//! Sends the requests that only admin tools send, and checks their responses (O63).
//!
//! A tool works in rounds. Each round talks to one broker, from which it must be able to read its own writes.
//! Each round also uses its own resource names, so that a delayed request cannot disturb a later round. A round
//! ends at the first response that is missing or has a retriable error.

mod acls;
mod bulk;
mod cluster;
mod configs;
pub mod maintenance;
mod namesakes;
mod producer_ids;
mod quotas;
mod repeats;
mod revocation;
mod tokens;
mod topics;
mod users;

use crate::whole::client::{Client, TopicInfo};
use highwater_protocol::schema::VersionRange;
use highwater_protocol::{ApiKey, ErrorCode, Request};
use std::fmt::Debug;
use std::pin::Pin;
use std::time::Duration;

/// The node settings that the security rounds need, in addition to those of [`super::guarded`].
pub const SECURITY_CONFIG: [(&str, &str); 6] = [
    ("sasl.enabled.mechanisms", "PLAIN,SCRAM-SHA-256,SCRAM-SHA-512,OAUTHBEARER"),
    (
        "sasl.jaas.config",
        "Module required /* the guest */ user_ada=\"password\" // quoted\n user_fay='a\\'b';",
    ),
    (
        "highwater.sasl.first.users",
        "SCRAM-SHA-256=[name=carol,password=\"password\"]; \
         SCRAM-SHA-256=[name=gus,iterations=8192,salt=c2FsdA==,saltedpassword=AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA=]",
    ),
    // A simulated node has no token verifier, so it never fetches this URL.
    ("sasl.oauthbearer.jwks.endpoint.url", "file:///keys.json"),
    ("delegation.token.secret.key", "secret"),
    ("delegation.token.expiry.time.ms", "60000"),
];

const OK: ErrorCode = ErrorCode::None;

/// A broker id that does not exist in any simulated cluster.
const NO_BROKER: i32 = 99;

/// A topic name that does not exist in any simulated cluster.
const NO_TOPIC: &str = "not-there";

/// Retriable errors, after which the client cannot know whether its request took effect.
const RETRIABLE: [ErrorCode; 8] = [
    ErrorCode::LeaderNotAvailable,
    ErrorCode::NotController,
    ErrorCode::RequestTimedOut,
    ErrorCode::NotLeaderOrFollower,
    ErrorCode::KafkaStorageError,
    ErrorCode::NotCoordinator,
    ErrorCode::CoordinatorNotAvailable,
    ErrorCode::CoordinatorLoadInProgress,
];

/// APIs whose response differs when a request is executed twice. This happens when the controller's reply is
/// lost and the broker forwards the request again.
const NOT_REPEATABLE: [ApiKey; 5] = [
    ApiKey::CreateTopics,
    ApiKey::CreatePartitions,
    ApiKey::DeleteTopics,
    ApiKey::DeleteAcls,
    ApiKey::AlterUserScramCredentials,
];

/// How long a broker waits before it forwards a request to the controller again.
const REPEAT_AFTER: Duration = Duration::from_millis(50);

/// How long a broker waits for its metadata to reflect a change that it forwarded. After this timeout it
/// responds anyway, and its next responses may be stale.
const APPLY_TIME_MAX: Duration = Duration::from_secs(2);

/// One round of requests and checks. It returns `None` if it ends early.
type Round = for<'a> fn(&'a mut Tool) -> Pin<Box<dyn Future<Output = Option<()>> + Send + 'a>>;

const ROUNDS: [Round; 13] = [
    |tool| Box::pin(topics::created_on_demand(tool)),
    |tool| Box::pin(topics::refused_creations(tool)),
    |tool| Box::pin(topics::life_of_two_topics(tool)),
    |tool| Box::pin(topics::refused_moves(tool)),
    |tool| Box::pin(configs::refused_changes(tool)),
    |tool| Box::pin(configs::of_group_and_subscription(tool)),
    |tool| Box::pin(configs::of_brokers(tool)),
    |tool| Box::pin(quotas::refused_changes(tool)),
    |tool| Box::pin(quotas::set_and_remove(tool)),
    |tool| Box::pin(cluster::describe(tool)),
    |tool| Box::pin(cluster::refused_features(tool)),
    |tool| Box::pin(cluster::refused_voters(tool)),
    |tool| Box::pin(cluster::describe_logs(tool)),
];

/// The rounds that need an authorizer and a SASL listener.
const SECURITY_ROUNDS: [Round; 6] = [
    |tool| Box::pin(users::refused_logins(tool)),
    |tool| Box::pin(acls::many_rules(tool)),
    |tool| Box::pin(users::refused_changes(tool)),
    |tool| Box::pin(users::life_of_a_user(tool)),
    |tool| Box::pin(acls::life_of_rules(tool)),
    |tool| Box::pin(tokens::life_of_a_token(tool)),
];

/// The edge-case rounds, which a second tool runs.
const EDGE_ROUNDS: [Round; 2] =
    [|tool| Box::pin(repeats::of_a_topic(tool)), |tool| Box::pin(producer_ids::more_than_a_block(tool))];

/// The edge-case rounds that need the settings in [`SECURITY_CONFIG`].
const EDGE_SECURITY_ROUNDS: [Round; 4] = [
    |tool| Box::pin(revocation::of_a_user(tool)),
    |tool| Box::pin(repeats::of_a_rule_and_a_user(tool)),
    |tool| Box::pin(revocation::of_a_token(tool)),
    |tool| Box::pin(namesakes::one_name_for_all(tool)),
];

/// A simulated client that sends the requests of admin tools and checks the responses.
#[derive(Debug)]
pub struct Tool {
    client: Client,
    /// A topic that other clients use and that is never deleted.
    topic: TopicInfo,
    /// The id of the broker to which the current round sends its requests.
    broker: i32,
    /// The name that the current round gives to the topics, users and other resources that it creates.
    name: String,
    /// Whether a change of the broker configs went unanswered. Such a change may still take effect at any time.
    has_open_change: bool,
    /// Whether the broker may have forwarded the last request twice, so that the response may be that of the
    /// second execution.
    may_be_repeated: bool,
}

impl Tool {
    /// Creates a tool. `topic` must be a topic that is never deleted.
    pub fn new(client: Client, topic: TopicInfo) -> Self {
        let name = client.name.clone();
        Self { name, client, topic, broker: 1, has_open_change: false, may_be_repeated: false }
    }

    /// Runs the regular rounds, and the security rounds if `has_security` is set, until the run stops.
    pub async fn run(self, has_security: bool) {
        let of_security: &[Round] = if has_security { &SECURITY_ROUNDS } else { &[] };
        self.take_turns([&ROUNDS, of_security].concat()).await;
    }

    /// Runs the edge-case rounds until the run stops. They repeat changes, give many resources the same name,
    /// and remove users that are connected.
    pub async fn run_edge_cases(self, has_security: bool) {
        let of_security: &[Round] = if has_security { &EDGE_SECURITY_ROUNDS } else { &[] };
        self.take_turns([&EDGE_ROUNDS, of_security].concat()).await;
    }

    /// Cycles through `rounds` from a random start, so that even a short run covers many kinds of round.
    async fn take_turns(mut self, rounds: Vec<Round>) {
        let mut number = self.client.rng.below(rounds.len() as u64) as usize;
        while !self.client.world.is_stopping() {
            number += 1;
            self.may_be_repeated = false;
            self.name = format!("{}-{number}", self.client.name);
            self.broker = self.client.rng.within(1, self.nodes() as u64) as i32;
            rounds[number % rounds.len()](&mut self).await;
            self.client.rest(20, 200).await;
        }
    }

    fn nodes(&self) -> i32 {
        self.client.world.hosts.len() as i32
    }

    /// Sends a request to the current round's broker, in a random version.
    async fn ask<R: Request<Response: Send> + Sync>(&mut self, request: &R) -> Option<R::Response> {
        self.ask_in(request, 0, i16::MAX).await
    }

    /// Sends a request to the current round's broker, in a random version between `min` and `max`. Returns
    /// `None` if no response arrives, or if it took so long that the broker's metadata may lack the change.
    async fn ask_in<R: Request<Response: Send> + Sync>(
        &mut self,
        request: &R,
        min: i16,
        max: i16,
    ) -> Option<R::Response> {
        let VersionRange { min: oldest, max: newest } = R::VERSIONS;
        let version = self.client.rng.within(min.max(oldest) as u64, max.min(newest) as u64) as i16;
        let sent = self.client.world.now();
        let answer =
            self.client.ask_host(&crate::whole::client::node_host(self.broker), request, version).await;
        let took = self.client.world.now().since(sent);
        self.may_be_repeated = took >= REPEAT_AFTER && NOT_REPEATABLE.contains(&R::KEY);
        let may_lack_change = took >= APPLY_TIME_MAX;
        answer.filter(|_| !may_lack_change)
    }

    /// Returns `None` if `actual` differs from `expected`. A difference is reported as a violation (O63),
    /// unless the broker may have forwarded the request twice.
    fn expect<T: PartialEq<E> + Debug, E: Debug>(&self, what: &str, found: T, expected: E) -> Option<()> {
        if found == expected {
            return Some(());
        }
        if self.may_be_repeated {
            return None;
        }
        let (name, broker) = (&self.name, self.broker);
        let complaint =
            format_args!("{name} at broker {broker}: {what}: got {found:?}, expected {expected:?}");
        self.client.world.history().complain("O63", complaint);
        None
    }

    /// Checks the error codes of a response against `expected`. Returns `None` without a violation if one of
    /// the codes is retriable.
    fn expect_codes(
        &self,
        what: &str,
        found: impl IntoIterator<Item = ErrorCode>,
        expected: &[ErrorCode],
    ) -> Option<()> {
        let found: Vec<ErrorCode> = found.into_iter().collect();
        self.client.note(format_args!("{what}: {found:?}"));
        if found.iter().any(|code| RETRIABLE.contains(code)) {
            return None;
        }
        self.expect(what, found.as_slice(), expected)
    }
}

/// Splits a table of test cases into the items of a request and their expected error codes.
fn split<T>(table: impl IntoIterator<Item = (T, ErrorCode)>) -> (Vec<T>, Vec<ErrorCode>) {
    table.into_iter().unzip()
}

/// Returns the top-level error of a response if there is one, and otherwise the error codes of its items.
fn codes(whole: ErrorCode, items: impl Iterator<Item = ErrorCode>) -> Vec<ErrorCode> {
    if whole.is_error() { vec![whole] } else { items.collect() }
}
