//! The requests that only tools send, with checks of their answers (O63).
//!
//! A tool works in rounds. Each round talks to one broker, where it must read what it has just written, and uses names of its own,
//! so that a request that arrives late disturbs no later round. A round ends at the first answer that is missing or says "try again".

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

/// The settings of the nodes, beside those of [`super::guarded`].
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
    // A simulated node has no verifier of tokens, so nothing is fetched from there.
    ("sasl.oauthbearer.jwks.endpoint.url", "file:///keys.json"),
    ("delegation.token.secret.key", "secret"),
    ("delegation.token.expiry.time.ms", "60000"),
];

const OK: ErrorCode = ErrorCode::None;

/// The id of a broker that no cluster has.
const NO_BROKER: i32 = 99;

/// The name of a topic that no cluster has.
const NO_TOPIC: &str = "not-there";

/// After these errors nobody knows whether a request took effect.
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

/// A broker forwards a request again if the controller's answer is lost. These requests get another answer the second time.
const NOT_REPEATABLE: [ApiKey; 5] = [
    ApiKey::CreateTopics,
    ApiKey::CreatePartitions,
    ApiKey::DeleteTopics,
    ApiKey::DeleteAcls,
    ApiKey::AlterUserScramCredentials,
];

/// A broker waits so long before it forwards a request again.
const REPEAT_AFTER: Duration = Duration::from_millis(50);

/// A broker waits so long for the metadata of a change that it has forwarded. Then it answers without them, and its next answers
/// may be old.
const APPLY_TIME_MAX: Duration = Duration::from_secs(2);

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

/// These need an authorizer and a listener with SASL.
const SECURITY_ROUNDS: [Round; 6] = [
    |tool| Box::pin(users::refused_logins(tool)),
    |tool| Box::pin(acls::many_rules(tool)),
    |tool| Box::pin(users::refused_changes(tool)),
    |tool| Box::pin(users::life_of_a_user(tool)),
    |tool| Box::pin(acls::life_of_rules(tool)),
    |tool| Box::pin(tokens::life_of_a_token(tool)),
];

/// The rounds of a second tool.
const EDGE_ROUNDS: [Round; 2] =
    [|tool| Box::pin(repeats::of_a_topic(tool)), |tool| Box::pin(producer_ids::more_than_a_block(tool))];

/// These need the settings of [`SECURITY_CONFIG`].
const EDGE_SECURITY_ROUNDS: [Round; 4] = [
    |tool| Box::pin(revocation::of_a_user(tool)),
    |tool| Box::pin(repeats::of_a_rule_and_a_user(tool)),
    |tool| Box::pin(revocation::of_a_token(tool)),
    |tool| Box::pin(namesakes::one_name_for_all(tool)),
];

/// A client that sends what administrators' tools send.
#[derive(Debug)]
pub struct Tool {
    client: Client,
    /// A topic that other clients work on, and that is never deleted.
    topic: TopicInfo,
    /// The broker of this round.
    broker: i32,
    /// What this round calls the things that it creates.
    name: String,
    /// A change of the brokers' settings got no answer. It may still take effect, at any time.
    has_open_change: bool,
    /// The last answer may be that to a repetition of its request.
    may_be_repeated: bool,
}

impl Tool {
    /// A tool that has not asked anything.
    pub fn new(client: Client, topic: TopicInfo) -> Self {
        let name = client.name.clone();
        Self { name, client, topic, broker: 1, has_open_change: false, may_be_repeated: false }
    }

    /// Works until the run stops.
    pub async fn run(self, has_security: bool) {
        let of_security: &[Round] = if has_security { &SECURITY_ROUNDS } else { &[] };
        self.take_turns([&ROUNDS, of_security].concat()).await;
    }

    /// Repeats changes, gives one name to many things, and removes users that are at work, until the run stops.
    pub async fn run_edge_cases(self, has_security: bool) {
        let of_security: &[Round] = if has_security { &EDGE_SECURITY_ROUNDS } else { &[] };
        self.take_turns([&EDGE_ROUNDS, of_security].concat()).await;
    }

    /// Takes the rounds in turn, so that a short run has many kinds.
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

    /// Asks the broker of this round, in any version.
    async fn ask<R: Request<Response: Send> + Sync>(&mut self, request: &R) -> Option<R::Response> {
        self.ask_in(request, 0, i16::MAX).await
    }

    /// Asks the broker of this round, in one of these versions.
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

    /// Complains unless an answer is the expected one.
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

    /// Compares the error codes of an answer, unless one of them says to try again.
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

/// Splits a table into the items of a request and the error codes that they must get.
fn split<T>(table: impl IntoIterator<Item = (T, ErrorCode)>) -> (Vec<T>, Vec<ErrorCode>) {
    table.into_iter().unzip()
}

/// The error of a whole answer if it has one, else those of its items.
fn codes(whole: ErrorCode, items: impl Iterator<Item = ErrorCode>) -> Vec<ErrorCode> {
    if whole.is_error() { vec![whole] } else { items.collect() }
}
