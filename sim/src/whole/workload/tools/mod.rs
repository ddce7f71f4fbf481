//! Sends the requests that only admin tools send, and checks their responses (O63).
//!
//! A tool works in rounds. Each round talks to one broker, from which it must be able to read its own writes.
//! Each round also uses its own resource names, so that a delayed request cannot disturb a later round. A round
//! ends at the first response that is missing or has a retriable error.

mod acls;
mod bulk;
mod cluster;
mod configs;
pub mod healthy_cluster;
pub mod levels;
pub mod logins;
pub mod maintenance;
mod oauth;
mod producer_ids;
mod quotas;
mod repeats;
mod revocation;
mod same_name;
mod schemas_topic;
#[cfg(test)]
pub(super) mod test_support;
mod tokens;
mod topics;
mod users;

use super::acl_clients;
use crate::whole::client::{SimClient, TopicInfo};
use highwater_core::time::Instant;
use highwater_protocol::schema::VersionRange;
use highwater_protocol::{ApiKey, ErrorCode, Request};
use std::fmt::Debug;
use std::pin::Pin;
use std::time::Duration;

/// The node settings that the checks of users, ACLs and delegation tokens need, in addition to those of
/// [`super::acl_clients`]. [`logins::add_users`] completes them.
pub const SECURITY_CONFIG: [(&str, &str); 6] = [
    ("sasl.enabled.mechanisms", "PLAIN,SCRAM-SHA-256,SCRAM-SHA-512,OAUTHBEARER"),
    ("sasl.jaas.config", "Module required user_ivy=password;"),
    (
        "highwater.sasl.first.users",
        "SCRAM-SHA-256=[name=carol,password=\"password\"]; \
         SCRAM-SHA-256=[name=gus,iterations=8192,salt=c2FsdA==,saltedpassword=AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA=]",
    ),
    // A simulated node never fetches this URL; `oauth` gives it a token verifier.
    ("sasl.oauthbearer.jwks.endpoint.url", "file:///keys.json"),
    (TOKEN_SECRET, "secret"),
    ("delegation.token.expiry.time.ms", "60000"),
];

const TOKEN_SECRET: &str = "delegation.token.secret.key";

const OK: ErrorCode = ErrorCode::None;

/// A broker id that does not exist in any simulated cluster.
const UNKNOWN_BROKER: i32 = 99;

/// A topic name that does not exist in any simulated cluster.
const UNKNOWN_TOPIC: &str = "not-there";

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
const NON_IDEMPOTENT_APIS: [ApiKey; 5] = [
    ApiKey::CreateTopics,
    ApiKey::CreatePartitions,
    ApiKey::DeleteTopics,
    ApiKey::DeleteAcls,
    ApiKey::AlterUserScramCredentials,
];

/// How long a broker waits before it forwards a request to the controller again.
const FORWARD_RETRY_DELAY: Duration = Duration::from_millis(50);

/// How long a broker waits for its metadata to reflect a request that it forwarded to the controller. After
/// this timeout it responds anyway, and its next responses may be stale.
const APPLY_TIME_MAX: Duration = Duration::from_secs(2);

/// A round of an `AdminTool`: a series of admin requests to one broker, with checks of the responses. The
/// function returns `None` if it ends early, after a violation or when it cannot check a response, for example
/// one that is missing, late or has a retriable error.
type RoundFn = for<'a> fn(&'a mut AdminTool) -> Pin<Box<dyn Future<Output = Option<()>> + Send + 'a>>;

const ROUNDS: [RoundFn; 14] = [
    |tool| Box::pin(topics::check_auto_creation(tool)),
    |tool| Box::pin(topics::check_invalid_creations(tool)),
    |tool| Box::pin(topics::topic_lifecycle(tool)),
    |tool| Box::pin(topics::check_invalid_reassignments(tool)),
    |tool| Box::pin(schemas_topic::check_protection(tool)),
    |tool| Box::pin(configs::check_invalid_changes(tool)),
    |tool| Box::pin(configs::check_group_and_subscription_configs(tool)),
    |tool| Box::pin(configs::check_broker_configs(tool)),
    |tool| Box::pin(quotas::check_invalid_requests(tool)),
    |tool| Box::pin(quotas::set_and_remove(tool)),
    |tool| Box::pin(cluster::describe(tool)),
    |tool| Box::pin(cluster::check_invalid_feature_updates(tool)),
    |tool| Box::pin(cluster::check_invalid_voter_changes(tool)),
    |tool| Box::pin(cluster::describe_logs(tool)),
];

/// The series of admin requests and checks that need an authorizer and a SASL listener: those for users, ACLs
/// and delegation tokens.
const SECURITY_ROUNDS: [RoundFn; 8] = [
    |tool| Box::pin(users::check_malformed_authentication(tool)),
    |tool| Box::pin(acls::create_many_acls(tool)),
    |tool| Box::pin(users::check_invalid_credentials(tool)),
    |tool| Box::pin(users::user_lifecycle(tool)),
    |tool| Box::pin(acls::acl_lifecycle(tool)),
    |tool| Box::pin(tokens::token_lifecycle(tool)),
    |tool| Box::pin(logins::check_configured_users(tool)),
    |tool| Box::pin(oauth::check_bearer_tokens(tool)),
];

/// The series of admin requests and checks for edge cases, which `AdminTool::run_edge_cases` runs: repeated
/// topic changes, and more producer ids than one block holds.
const EDGE_ROUNDS: [RoundFn; 2] = [
    |tool| Box::pin(repeats::repeat_topic_changes(tool)),
    |tool| Box::pin(producer_ids::check_unique_across_blocks(tool)),
];

/// The series of admin requests and checks for edge cases that need the settings in [`SECURITY_CONFIG`]:
/// revoked credentials, repeated changes, and resources that share a name.
const EDGE_SECURITY_ROUNDS: [RoundFn; 4] = [
    |tool| Box::pin(revocation::revoke_user(tool)),
    |tool| Box::pin(repeats::repeat_acl_and_user_changes(tool)),
    |tool| Box::pin(revocation::revoke_token(tool)),
    |tool| Box::pin(same_name::check_resources_are_independent(tool)),
];

/// A simulated client that sends the requests of admin tools and checks the responses.
#[derive(Debug)]
pub struct AdminTool {
    client: SimClient,
    /// A topic that other clients use and that is never deleted.
    topic: TopicInfo,
    /// The id of the broker that receives the current series of requests, so that the client can read its own
    /// writes.
    broker: i32,
    /// The name for the topics, users and other resources that the current series of requests creates. Each
    /// series has a new name, so that a delayed request cannot disturb a later series.
    name: String,
    /// Whether an earlier change of the broker configs was not confirmed as successful. Such a change may still
    /// take effect at any time, so later changes cannot be verified by reading them back.
    has_unanswered_change: bool,
    /// The arrival time of the last response, if that response may be that of a second execution. Set if
    /// executing the request twice changes its response, and the request took long enough for the broker to
    /// forward it to the controller again.
    ambiguous_response_at: Option<Instant>,
}

impl AdminTool {
    /// Creates a client that checks the admin APIs. Checks that need an existing topic use `topic`, which must
    /// have at least two partitions and must never be deleted.
    pub fn new(client: SimClient, topic: TopicInfo) -> Self {
        let name = client.name.clone();
        Self { name, client, topic, broker: 1, has_unanswered_change: false, ambiguous_response_at: None }
    }

    /// Repeatedly checks the admin APIs for topics, configs, quotas and the cluster until the run stops. If
    /// `has_security` is set, also checks those for users, ACLs and delegation tokens.
    pub async fn run(self, has_security: bool) {
        let security_rounds: &[RoundFn] = if has_security { &SECURITY_ROUNDS } else { &[] };
        self.run_rounds([&ROUNDS, security_rounds].concat()).await;
    }

    /// Repeatedly checks edge cases of the admin APIs until the run stops: repeated changes, and the uniqueness
    /// of producer ids. If `has_security` is set, also gives many resources the same name, and removes
    /// credentials that connections are using.
    pub async fn run_edge_cases(self, has_security: bool) {
        let security_rounds: &[RoundFn] = if has_security { &EDGE_SECURITY_ROUNDS } else { &[] };
        self.run_rounds([&EDGE_ROUNDS, security_rounds].concat()).await;
    }

    /// Runs the series of requests and checks in `rounds` cyclically until the run stops, each against a random
    /// broker and with a new resource name. Starts at a random index, so that short runs together cover all of
    /// them.
    async fn run_rounds(mut self, rounds: Vec<RoundFn>) {
        let mut number = self.client.rng.below(rounds.len() as u64) as usize;
        while !self.client.world.is_stopping() {
            number += 1;
            self.name = format!("{}-{number}", self.client.name);
            self.broker = self.client.rng.within(1, self.node_count() as u64) as i32;
            rounds[number % rounds.len()](&mut self).await;
            self.client.sleep_between(20, 200).await;
        }
    }

    fn node_count(&self) -> i32 {
        self.client.world.hosts.len() as i32
    }

    /// Returns whether everyone may use a resource that has no ACLs, or `None` if no node is running.
    fn allows_unprotected(&self) -> Option<bool> {
        acl_clients::is_enabled_on_nodes(&self.client.world, acl_clients::ALLOW_UNPROTECTED)
    }

    /// Sends a request to `self.broker` in a random version. Returns `None` if no response arrives, or if it
    /// took so long that the broker's metadata may not reflect the request yet.
    async fn send<R: Request<Response: Send> + Sync>(&mut self, request: &R) -> Option<R::Response> {
        self.send_in_versions(request, 0, i16::MAX).await
    }

    /// Sends a request to `self.broker` in a random supported version in `min..=max`, and records whether the
    /// controller may have executed it twice. Returns `None` if no response arrives, or if it took so long that
    /// the broker's metadata may not reflect the request yet.
    async fn send_in_versions<R: Request<Response: Send> + Sync>(
        &mut self,
        request: &R,
        min: i16,
        max: i16,
    ) -> Option<R::Response> {
        let VersionRange { min: oldest, max: newest } = R::VERSIONS;
        let version = self.client.rng.within(min.max(oldest) as u64, max.min(newest) as u64) as i16;
        let sent_at = self.client.world.now();
        let response =
            self.client.send_to_host(&crate::whole::client::node_host(self.broker), request, version).await;
        let elapsed = self.client.world.now().since(sent_at);
        let is_ambiguous = elapsed >= FORWARD_RETRY_DELAY && NON_IDEMPOTENT_APIS.contains(&R::KEY);
        self.ambiguous_response_at = is_ambiguous.then(|| self.client.world.now());
        let may_lack_change = elapsed >= APPLY_TIME_MAX;
        response.filter(|_| !may_lack_change)
    }

    /// Whether the response that has just arrived may be that of a second execution. Every request takes
    /// simulated time, so the result never applies to a later response, whichever connection receives it.
    fn may_have_executed_twice(&self) -> bool {
        self.ambiguous_response_at == Some(self.client.world.now())
    }

    /// Checks that `actual` equals `expected`, and returns `None` if it does not. A difference is reported as a
    /// wrong admin response (O63), unless the controller may have executed the last request twice.
    fn expect<T: PartialEq<E> + Debug, E: Debug>(
        &self,
        description: &str,
        actual: T,
        expected: E,
    ) -> Option<()> {
        if actual == expected {
            return Some(());
        }
        if self.may_have_executed_twice() {
            return None;
        }
        let (name, broker) = (&self.name, self.broker);
        let message =
            format_args!("{name} at broker {broker}: {description}: got {actual:?}, expected {expected:?}");
        self.client.world.history().report_violation("O63", message);
        None
    }

    /// Checks that the error codes of a response equal `expected`, and returns `None` if they do not. A
    /// difference is a violation (O63), unless the controller may have executed the request twice. If one of
    /// the codes is retriable, returns `None` without reporting a violation.
    fn expect_codes(
        &self,
        description: &str,
        actual: impl IntoIterator<Item = ErrorCode>,
        expected: &[ErrorCode],
    ) -> Option<()> {
        let actual: Vec<ErrorCode> = actual.into_iter().collect();
        self.client.record(format_args!("{description}: {actual:?}"));
        if actual.iter().any(|code| RETRIABLE.contains(code)) {
            return None;
        }
        self.expect(description, actual.as_slice(), expected)
    }
}

/// Splits a table of test cases into the items of a request and their expected error codes.
fn split_cases<T>(table: impl IntoIterator<Item = (T, ErrorCode)>) -> (Vec<T>, Vec<ErrorCode>) {
    table.into_iter().unzip()
}

/// Returns the top-level error of a response if there is one, and otherwise the error codes of its items.
fn error_codes(top_level: ErrorCode, items: impl Iterator<Item = ErrorCode>) -> Vec<ErrorCode> {
    if top_level.is_error() { vec![top_level] } else { items.collect() }
}

#[cfg(test)]
mod tests {
    use super::test_support::{topic, violation_without_brokers};
    use super::*;
    use highwater_client::Login;

    fn tool_after_ambiguous_response(client: SimClient) -> AdminTool {
        AdminTool { ambiguous_response_at: Some(client.world.now()), ..AdminTool::new(client, topic()) }
    }

    #[test]
    fn an_ambiguous_response_excuses_no_later_response() {
        let violation = violation_without_brokers(|client| async {
            let tool = tool_after_ambiguous_response(client);
            tool.expect("the ambiguous response", false, true);
            tool.can_authenticate(&Login::Plain("ada".into(), "guess".into())).await;
            tool.expect("a later response", false, true);
        });
        let violation = violation.expect("the later response is wrong");
        assert_eq!(violation.oracle, "O63");
        assert!(violation.description.contains("a later response"), "{violation:?}");
    }
}
