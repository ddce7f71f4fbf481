//! Property test of the group coordinator with random sequences of valid and out-of-order requests, lost
//! replies, timeouts, failed appends and failovers.
//!
//! After every step, `ShardHarness` checks the shard's invariants and compares its state with the log (O24).
//! This module checks the properties that clients can observe:
//!
//! - Every request gets exactly one reply.
//! - A member receives only one assignment per generation (O22).
//! - An acknowledged offset commit is visible to every later offset fetch (O20).
//!
//! A failing case prints its steps in the format of the test scripts.

use highwater_core::sorted::SortedMap;
use std::time::Duration;

use highwater_core::coordinator::ShardConfig;
use highwater_core::coordinator::group::{GroupConfig, GroupReply, GroupRequest};
use highwater_core::ids::Token;
use highwater_protocol::ErrorCode;
use proptest::prelude::*;

use super::harness::{ShardHarness, ShardOutput};
use super::text::{self, ScriptArgs};

const GROUPS: [&str; 2] = ["g", "h"];
/// The names of the simulated clients. The last two are static members, which use their name as instance id.
const CLIENTS: [&str; 5] = ["a", "b", "c", "i-d", "i-e"];

/// One randomly generated client request or fault. `client` and `group` are indexes into `CLIENTS` and
/// `GROUPS`.
#[derive(Clone, Copy, Debug)]
enum TestStep {
    Join { client: usize, group: usize, reuse_id: bool, offer_sticky: bool, version: i16, rebalance_ms: i32 },
    Sync { client: usize, group: usize },
    Heartbeat { client: usize, group: usize },
    Leave { client: usize, group: usize },
    Commit { client: usize, group: usize, as_member: bool },
    Fetch { group: usize },
    Administer { group: usize, operation: usize },
    Advance { ms: u64 },
    FailAppend { error: usize },
    FailOver,
    Hold { target: usize, release: bool },
    Compact { tombstones: bool },
}

fn step_strategy() -> impl Strategy<Value = TestStep> {
    let (client, group) = (0..CLIENTS.len(), 0..GROUPS.len());
    let client_and_group = (client, group.clone());
    prop_oneof![
        12 => (client_and_group.clone(), prop::bool::weighted(0.8), prop::bool::weighted(0.1), prop_oneof![Just(3i16), Just(8), Just(9)], prop_oneof![4 => Just(30_000), 1 => Just(0)])
            .prop_map(|((client, group), reuse_id, offer_sticky, version, rebalance_ms)| TestStep::Join { client, group, reuse_id, offer_sticky, version, rebalance_ms }),
        10 => client_and_group.clone().prop_map(|(client, group)| TestStep::Sync { client, group }),
        5 => client_and_group.clone().prop_map(|(client, group)| TestStep::Heartbeat { client, group }),
        2 => client_and_group.clone().prop_map(|(client, group)| TestStep::Leave { client, group }),
        6 => (client_and_group, prop::bool::weighted(0.8))
            .prop_map(|((client, group), as_member)| TestStep::Commit { client, group, as_member }),
        4 => group.clone().prop_map(|group| TestStep::Fetch { group }),
        1 => (group, 0..5usize).prop_map(|(group, operation)| TestStep::Administer { group, operation }),
        6 => prop_oneof![0..50u64, Just(3_000), Just(6_000), 10_000..70_000u64].prop_map(|ms| TestStep::Advance { ms }),
        1 => (0..4usize).prop_map(|error| TestStep::FailAppend { error }),
        1 => Just(TestStep::FailOver),
        2 => (0..3usize, any::<bool>()).prop_map(|(operation, release)| TestStep::Hold { target: operation, release }),
        1 => any::<bool>().prop_map(|tombstones| TestStep::Compact { tombstones }),
    ]
}

/// A client's membership in one group, according to the last JoinGroup response that the client received.
#[derive(Clone, Default)]
struct ClientMembership {
    member_id: String,
    generation: i32,
    members: Vec<String>,
}

/// The details of a request in flight that the test needs to check the coordinator's reply.
enum PendingRequest {
    /// A JoinGroup, SyncGroup, Heartbeat or LeaveGroup request, with the generation that the client knew when
    /// it sent the request.
    Member {
        client: usize,
        group: usize,
        generation: i32,
    },
    Commit {
        group: usize,
        offset: i64,
        deletions: u32,
    },
    /// An OffsetFetch request. `min_offset` is the group's highest acknowledged offset commit when the request
    /// was sent, so the reply must not be lower. It is `None` if there was no such commit, or if it may have
    /// been deleted.
    Fetch {
        min_offset: Option<i64>,
    },
    Other,
}

/// The coordinator under test, together with a model of what its clients have sent and received.
struct PropertyHarness {
    coordinator: ShardHarness,
    script: String,
    memberships: SortedMap<(usize, usize), ClientMembership>,
    pending: SortedMap<Token, PendingRequest>,
    last_token: u64,
    last_uuid: u8,
    last_offset: i64,
    /// The highest offset whose commit the coordinator has acknowledged, by index into `GROUPS`. A request that
    /// may delete the offset removes the entry.
    acknowledged: SortedMap<usize, i64>,
    /// The number of requests sent so far that may delete offsets. If it changes while an offset commit is in
    /// flight, later fetches need not see that commit.
    deletions: u32,
    /// The first assignment that SyncGroup returned for each group index, generation and member id. Later
    /// responses with the same key must repeat it (O22).
    assigned: SortedMap<(usize, i32, String), String>,
}

impl PropertyHarness {
    fn new(delay_ms: u64, members_max: usize) -> Self {
        let config = GroupConfig {
            initial_rebalance_delay: Duration::from_millis(delay_ms),
            members_max,
            ..GroupConfig::default()
        };
        let mut coordinator = ShardHarness::new(config, ShardConfig::default());
        coordinator.become_leader();
        Self {
            coordinator,
            script: format!("config delay={delay_ms} members-max={members_max}\n"),
            memberships: SortedMap::new(),
            pending: SortedMap::new(),
            last_token: 0,
            last_uuid: 0,
            last_offset: 0,
            acknowledged: SortedMap::new(),
            deletions: 0,
            assigned: SortedMap::new(),
        }
    }

    fn send_request(&mut self, line: &str, pending: PendingRequest) {
        self.append_to_script(line);
        let mut tokens = line.split_whitespace();
        let command = tokens.next().expect("a command");
        self.last_uuid += 1;
        let request =
            text::parse_request(command, &ScriptArgs::new(tokens), self.last_uuid).expect("a request");
        if matches!(request, GroupRequest::JoinGroup(_, ref join) if !join.member_id.is_empty()) {
            self.last_uuid -= 1;
        }
        self.last_token += 1;
        self.pending.insert(Token(self.last_token), pending);
        self.coordinator.request(Token(self.last_token), request);
    }

    fn append_to_script(&mut self, line: &str) {
        self.script.push_str(line);
        self.script.push('\n');
    }

    fn run_step(&mut self, step: TestStep) {
        match step {
            TestStep::Join { .. }
            | TestStep::Sync { .. }
            | TestStep::Heartbeat { .. }
            | TestStep::Leave { .. } => {
                self.run_member_step(step);
            }
            TestStep::Commit { client, group, as_member } => {
                self.last_offset += 1;
                let offset = self.last_offset;
                let membership = self.memberships.get(&(client, group)).cloned().unwrap_or_default();
                let member_args = if as_member {
                    format!(" member={} generation={}", membership.member_id, membership.generation)
                } else {
                    String::new()
                };
                let line = format!("commit {} t:0:{offset}{member_args}", GROUPS[group]);
                self.send_request(&line, PendingRequest::Commit { group, offset, deletions: self.deletions });
            }
            TestStep::Fetch { group } => {
                let min_offset = self.acknowledged.get(&group).copied();
                self.send_request(
                    &format!("fetch {} t:0", GROUPS[group]),
                    PendingRequest::Fetch { min_offset },
                );
            }
            TestStep::Administer { group, operation } => self.send_admin_request(group, operation),
            TestStep::Advance { ms } => {
                self.append_to_script(&format!("advance {ms}"));
                self.coordinator.advance_ms(ms);
            }
            TestStep::FailAppend { error } => {
                let errors = [
                    ErrorCode::NotEnoughReplicas,
                    ErrorCode::NotLeaderOrFollower,
                    ErrorCode::KafkaStorageError,
                    ErrorCode::RequestTimedOut,
                ];
                self.append_to_script(&format!("fail-append {}", errors[error].name()));
                self.coordinator.fail_next_append = Some(errors[error]);
            }
            TestStep::FailOver => {
                self.append_to_script("fail-over");
                self.coordinator.resign();
                self.coordinator.become_leader();
            }
            TestStep::Hold { target: operation, release } => self.hold_or_release(operation, release),
            TestStep::Compact { tombstones } => {
                self.append_to_script(if tombstones { "compact tombstones" } else { "compact" });
                self.coordinator.compact(tombstones);
            }
        }
        self.process_outputs();
    }

    fn run_member_step(&mut self, step: TestStep) {
        let (TestStep::Join { client, group, .. }
        | TestStep::Sync { client, group }
        | TestStep::Heartbeat { client, group }
        | TestStep::Leave { client, group }) = step
        else {
            unreachable!("a step of a member");
        };
        let membership = self.memberships.get(&(client, group)).cloned().unwrap_or_default();
        let name = CLIENTS[client];
        let instance = if name.starts_with("i-") { format!(" instance={name}") } else { String::new() };
        let member_args =
            format!("member={} generation={}{instance}", membership.member_id, membership.generation);
        let line = match step {
            TestStep::Join { reuse_id, offer_sticky, version, rebalance_ms, .. } => {
                let member = if reuse_id && !membership.member_id.is_empty() {
                    format!(" member={}", membership.member_id)
                } else {
                    String::new()
                };
                let protocols = if offer_sticky { "sticky:t,range:t+u" } else { "range:t" };
                format!(
                    "join {} client={name} v={version} session=10000 rebalance={rebalance_ms} protocols={protocols}{member}{instance}",
                    GROUPS[group]
                )
            }
            TestStep::Sync { .. } => {
                // The token makes each SyncGroup's assignments unique, so the test detects a second assignment
                // in one generation.
                let token = self.last_token;
                let assignments: String =
                    membership.members.iter().map(|id| format!(" {id}:{token}")).collect();
                format!("sync {} {member_args}{assignments} v=4", GROUPS[group])
            }
            TestStep::Heartbeat { .. } => format!("heartbeat {} {member_args}", GROUPS[group]),
            _ if instance.is_empty() => format!("leave {} {}", GROUPS[group], membership.member_id),
            _ => format!("leave {} /{name}", GROUPS[group]),
        };
        self.send_request(&line, PendingRequest::Member { client, group, generation: membership.generation });
    }

    fn send_admin_request(&mut self, group: usize, operation: usize) {
        let name = GROUPS[group];
        let line = match operation {
            0 => format!("describe {name}"),
            1 => "list".to_owned(),
            2 => format!("delete {name}"),
            3 => format!("offset-delete {name} t:0"),
            _ => "topics-deleted t".to_owned(),
        };
        match operation {
            2 | 3 => drop(self.acknowledged.remove(&group)),
            4 => self.acknowledged.clear(),
            _ => {}
        }
        self.deletions += u32::from(operation >= 2);
        self.send_request(&line, PendingRequest::Other);
    }

    fn hold_or_release(&mut self, target: usize, release: bool) {
        let name = ["commits", "appends", "load"][target];
        self.append_to_script(&format!("{} {name}", if release { "release" } else { "hold" }));
        match (target, release) {
            (0, false) => self.coordinator.hold_commits = true,
            (1, false) => self.coordinator.hold_appends = true,
            (2, false) => self.coordinator.hold_load = true,
            (0, true) => self.coordinator.release_commits(),
            (1, true) => self.coordinator.release_appends(),
            _ => self.coordinator.release_load(),
        }
    }

    fn process_outputs(&mut self) {
        for output in std::mem::take(&mut self.coordinator.outputs) {
            match output {
                ShardOutput::Reply(token, reply) => {
                    let pending = self.pending.remove(&token).expect("each request gets only one reply");
                    self.check_reply(pending, reply);
                }
                ShardOutput::ReplayFailed(error) => {
                    panic!("cannot replay a record that the shard wrote: {error}")
                }
                ShardOutput::Appended(_) | ShardOutput::Event(_) => {}
            }
        }
    }

    fn check_reply(&mut self, pending: PendingRequest, reply: GroupReply) {
        match (pending, reply) {
            (PendingRequest::Member { client, group, .. }, GroupReply::JoinGroup(response)) => {
                if response.error_code == ErrorCode::UnknownMemberId {
                    self.memberships.remove(&(client, group));
                } else if matches!(response.error_code, ErrorCode::None | ErrorCode::MemberIdRequired) {
                    let members = response.members.iter().map(|member| text::short_id(&member.member_id));
                    let membership = ClientMembership {
                        member_id: text::short_id(&response.member_id),
                        generation: response.generation_id,
                        members: members.collect(),
                    };
                    self.memberships.insert((client, group), membership);
                }
            }
            (PendingRequest::Member { client, group, generation }, GroupReply::SyncGroup(response))
                if response.error_code == ErrorCode::None =>
            {
                let membership = self.memberships.get(&(client, group)).cloned().unwrap_or_default();
                let assignment = String::from_utf8_lossy(&response.assignment).into_owned();
                if membership.generation == generation {
                    let first = self.assigned.entry((group, generation, membership.member_id));
                    assert_eq!(
                        *first.or_insert_with(|| assignment.clone()),
                        assignment,
                        "one assignment (O22)"
                    );
                }
            }
            (PendingRequest::Commit { group, offset, deletions }, GroupReply::OffsetCommit(response))
                if response.topics[0].partitions[0].error_code == ErrorCode::None
                    && deletions == self.deletions =>
            {
                let acknowledged = self.acknowledged.entry(group).or_default();
                *acknowledged = offset.max(*acknowledged);
            }
            (PendingRequest::Fetch { min_offset: Some(min_offset) }, GroupReply::OffsetFetch(response))
                if response.error_code == ErrorCode::None =>
            {
                let read = response.topics[0].partitions[0].committed_offset;
                assert!(read >= min_offset, "an acknowledged commit of {min_offset} is read as {read} (O20)");
            }
            _ => {}
        }
    }

    /// Removes all faults and lets every timeout expire. Then asserts liveness (O43): every request has
    /// received a reply, every group is empty, and only the offset expiration timer remains.
    fn quiesce(&mut self) {
        self.coordinator.fail_next_append = None;
        self.coordinator.release_load();
        self.coordinator.release_appends();
        self.coordinator.release_commits();
        self.process_outputs();
        // Two hours exceed the sum of all timeouts.
        self.coordinator.advance_ms(2 * 3_600_000);
        self.process_outputs();
        assert!(self.pending.is_empty(), "every request has received a reply");
        assert_eq!(self.coordinator.shard.deferred_reply_count(), 0);
        assert_eq!(self.coordinator.shard.timer_count(), 1, "only the offset expiration timer remains");
        let volatile = self.coordinator.shard.volatile().expect("active");
        for group_id in volatile.classic_group_ids() {
            assert_eq!(volatile.classic_group(group_id).expect("listed").state().name(), "Empty");
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 300, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn invariants_hold_for_random_request_sequences(
        delay_ms in prop_oneof![Just(0u64), Just(3_000)],
        members_max in 2..6usize,
        steps in prop::collection::vec(step_strategy(), 1..120),
    ) {
        let mut harness = PropertyHarness::new(delay_ms, members_max);
        let outcome = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| {
            steps.iter().for_each(|step| harness.run_step(*step));
            harness.quiesce();
        }));
        if let Err(panic) = outcome {
            let message = panic.downcast_ref::<String>().cloned().unwrap_or_else(|| "see above".to_owned());
            return Err(TestCaseError::fail(format!("{message}\n{}", harness.script)));
        }
    }
}
