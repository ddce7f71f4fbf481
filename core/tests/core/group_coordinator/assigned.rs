//! Tests of consumer groups (KIP-848), including the upgrade from the classic protocol and the downgrade to it.

use super::harness::{ShardHarness, ShardOutput};
use super::share_text::image;
use highwater_core::config::{AssignedGroupConfig, ConfigLayers, ConfigMap};
use highwater_core::coordinator::group::assigned::{
    ConsumerHeartbeatReply, GroupEnvironment, HeartbeatContext, PatternMatches,
};
use highwater_core::coordinator::group::requests::*;
use highwater_core::coordinator::group::{GroupConfig, GroupCoordinator, JoinContext};
use highwater_core::coordinator::{CoordinatorRequest, ShardConfig};
use highwater_core::ids::{BrokerId, Token};
use highwater_protocol::messages::*;
use highwater_protocol::{ErrorCode, Message, Uuid};
use std::sync::Arc;
use std::time::Duration;

const TOPIC_ID: Uuid = Uuid([b't'; 16]);

/// A test fixture for groups whose assignment the coordinator computes, such as consumer and streams groups.
/// Holds a group coordinator, and the metadata and config that its requests need. The methods that build
/// requests address the group `g`.
pub(super) struct AssignedGroupFixture {
    pub(super) coordinator: ShardHarness,
    pub(super) environment: GroupEnvironment,
}

impl AssignedGroupFixture {
    /// Creates a fixture with an active group coordinator that assigns partitions without delay. `topics` lists
    /// the topics and their partition counts, as in `t:2,u:3`. `config` builds the default config of the group
    /// type under test.
    pub(super) fn new(
        topics: &str,
        config: fn(&ConfigLayers<'_>, &ConfigMap) -> AssignedGroupConfig,
    ) -> Self {
        let mut coordinator = ShardHarness::new(
            GroupConfig { initial_rebalance_delay: Duration::ZERO, ..Default::default() },
            ShardConfig::default(),
        );
        coordinator.become_leader();
        let (image, no_overrides) = (Arc::new(image(topics)), ConfigMap::new());
        let config = AssignedGroupConfig {
            assignment_interval: Duration::ZERO,
            initial_rebalance_delay: Duration::ZERO,
            ..config(&image.layers(BrokerId(1), &no_overrides), &no_overrides)
        };
        Self { coordinator, environment: GroupEnvironment { image, config } }
    }

    /// Sends `request` to the coordinator, advances the clock by 1 ms, and returns the reply. Discards the
    /// coordinator's other outputs, and panics if there is no reply.
    pub(super) fn call<Q: CoordinatorRequest<Coordinator = GroupCoordinator>>(
        &mut self,
        request: Q,
    ) -> Q::Reply {
        self.coordinator.request(Token(1), request.into_request());
        self.coordinator.advance_ms(1);
        let reply = self
            .coordinator
            .outputs
            .drain(..)
            .find_map(|out| if let ShardOutput::Reply(_, reply) = out { Some(reply) } else { None });
        Q::from_reply(reply.expect("the coordinator replies"))
    }

    pub(super) fn context(&self) -> HeartbeatContext {
        HeartbeatContext { environment: Arc::new(self.environment.clone()), ..Default::default() }
    }

    /// Simulates a coordinator failover: resigns, compacts the log, and reloads it in a new leader epoch.
    pub(super) fn fail_over(&mut self) {
        self.coordinator.resign();
        self.coordinator.compact(false);
        self.coordinator.become_leader();
    }

    /// Sends a ConsumerGroupHeartbeat request, and returns the member epoch and the assigned partitions from
    /// the response, or its error code. If the coordinator first needs the topics that match a regex
    /// subscription, resolves the regex and resends the request.
    fn send(&mut self, request: &ConsumerGroupHeartbeatRequest) -> Result<(i32, Vec<i32>), ErrorCode> {
        let mut context = self.context();
        loop {
            match self.call(ConsumerHeartbeat(context.clone(), request.clone())) {
                ConsumerHeartbeatReply::MatchPattern(pattern) => {
                    context.matches =
                        Some(PatternMatches::find(pattern, &self.environment.image, |_| true).unwrap());
                }
                ConsumerHeartbeatReply::Response(response) if response.error_code.is_error() => {
                    return Err(response.error_code);
                }
                ConsumerHeartbeatReply::Response(response) => {
                    let topics = response.assignment.into_iter().flat_map(|it| it.topic_partitions);
                    return Ok((response.member_epoch, topics.flat_map(|it| it.partitions).collect()));
                }
            }
        }
    }

    /// Sends a heartbeat that reports the partitions `owned`, asserts that the response assigns `expected`, and
    /// returns the new member epoch.
    #[track_caller]
    fn assert_heartbeat(&mut self, member: &str, epoch: i32, owned: &[i32], expected: &[i32]) -> i32 {
        let (epoch, assigned) = self.send(&heartbeat_request(member, epoch, owned)).unwrap();
        assert_eq!(assigned, expected);
        epoch
    }

    pub(super) fn commit(&mut self, member: &str, epoch: i32, partition_index: i32) -> ErrorCode {
        let partitions = vec![OffsetCommitRequestPartition { partition_index, ..Default::default() }];
        let topics = vec![OffsetCommitRequestTopic { name: "t".into(), topic_id: TOPIC_ID, partitions }];
        let request = OffsetCommitRequest {
            group_id: "g".into(),
            member_id: member.into(),
            generation_id_or_member_epoch: epoch,
            topics,
            ..Default::default()
        };
        self.call(OffsetCommit(9, request)).topics[0].partitions[0].error_code
    }

    /// Returns the type and state of the test's only group as ListGroups reports them, such as
    /// `consumer Stable`. Returns an empty string if the group does not exist.
    fn type_and_state(&mut self) -> String {
        self.call(ListGroups(Default::default()))
            .groups
            .iter()
            .map(|it| format!("{} {}", it.group_type, it.group_state))
            .collect()
    }

    /// Sends JoinGroup and SyncGroup as a classic member that uses the cooperative protocol and owns the
    /// partitions `owned`. An empty `member` joins as a new member. Returns the member id, generation and
    /// assigned partitions.
    ///
    /// If the member is the group leader, it assigns partitions 0 and 1 of topic `t` to itself.
    fn rejoin(&mut self, member: &str, owned: &[i32]) -> (String, i32, Vec<i32>) {
        self.rejoin_as(member, None, owned)
    }

    fn rejoin_as(&mut self, member: &str, instance: Option<&str>, owned: &[i32]) -> (String, i32, Vec<i32>) {
        let in_topic_t = |partitions: &[i32]| {
            vec![ConsumerProtocolTopicPartition { topic: "t".into(), partitions: partitions.into() }]
        };
        let subscription = ConsumerProtocolSubscription {
            topics: vec!["t".into()],
            owned_partitions: in_topic_t(owned),
            ..Default::default()
        };
        let request = JoinGroupRequest {
            group_id: "g".into(),
            member_id: member.into(),
            group_instance_id: instance.map(Into::into),
            session_timeout_ms: 45_000,
            protocol_type: "consumer".into(),
            protocols: vec![JoinGroupRequestProtocol {
                name: "cooperative-sticky".into(),
                metadata: subscription.to_versioned_bytes(1).unwrap(),
            }],
            ..Default::default()
        };
        let context = JoinContext { environment: Some(self.context().environment), ..Default::default() };
        let JoinGroupResponse { member_id, generation_id, .. } = self.call(JoinGroup(context, request));
        let assignment =
            ConsumerProtocolAssignment { assigned_partitions: in_topic_t(&[0, 1]), user_data: None }
                .to_versioned_bytes(0)
                .unwrap();
        let assignments = vec![SyncGroupRequestAssignment { member_id: member_id.clone(), assignment }];
        let request = SyncGroupRequest {
            group_id: "g".into(),
            member_id: member_id.clone(),
            generation_id,
            assignments,
            ..Default::default()
        };
        let (assigned, _) =
            ConsumerProtocolAssignment::from_versioned_bytes(&self.call(SyncGroup(0, request)).assignment)
                .unwrap();
        (
            member_id,
            generation_id,
            assigned.assigned_partitions.into_iter().flat_map(|it| it.partitions).collect(),
        )
    }

    /// Sends a classic heartbeat, and returns whether the response is `REBALANCE_IN_PROGRESS`.
    fn must_rejoin(&mut self, member: &str, generation_id: i32) -> bool {
        let request = HeartbeatRequest {
            group_id: "g".into(),
            member_id: member.into(),
            generation_id,
            ..Default::default()
        };
        self.call(Heartbeat(self.environment.image.clone(), request)).error_code
            == ErrorCode::RebalanceInProgress
    }
}

/// Builds a consumer heartbeat that subscribes to topic `t`. A `member` of the form `name@instance` is a static
/// member with that instance id.
fn heartbeat_request(member: &str, member_epoch: i32, owned: &[i32]) -> ConsumerGroupHeartbeatRequest {
    ConsumerGroupHeartbeatRequest {
        group_id: "g".into(),
        member_id: member.into(),
        member_epoch,
        instance_id: member.split_once('@').map(|(_, instance)| instance.into()),
        rebalance_timeout_ms: 10_000,
        subscribed_topic_names: Some(vec!["t".into()]),
        topic_partitions: Some(
            owned
                .iter()
                .map(|index| TopicPartitions { topic_id: TOPIC_ID, partitions: vec![*index] })
                .collect(),
        ),
        ..Default::default()
    }
}

fn fixture() -> AssignedGroupFixture {
    AssignedGroupFixture::new("t:2", AssignedGroupConfig::for_consumer_group)
}

/// Creates a group in which member `a` must still revoke partition 1 so that member `b` can receive it. Also
/// returns the member epochs of `a` and `b`.
fn fixture_with_pending_revocation() -> (AssignedGroupFixture, i32, i32) {
    let mut fixture = fixture();
    let (a, b) = (fixture.assert_heartbeat("a", 0, &[], &[0, 1]), fixture.assert_heartbeat("b", 0, &[], &[]));
    assert_eq!(fixture.assert_heartbeat("a", a, &[0, 1], &[0]), a);
    (fixture, a, b)
}

#[test]
fn a_new_coordinator_never_describes_members_without_their_partitions() {
    let (mut fixture, ..) = fixture_with_pending_revocation();
    fixture.fail_over();
    let (_, group) =
        fixture.call(ConsumerDescribe(fixture.environment.image.clone(), vec!["g".into()])).remove(0);
    let members = group.expect("the group is described before any member has sent a heartbeat").members;
    let topics = members.into_iter().flat_map(|member| member.assignment.topic_partitions);
    let partitions: Vec<_> = topics.map(|topic| (topic.topic_name, topic.partitions)).collect();
    assert_eq!(partitions, [("t".to_owned(), vec![0])]);
}

#[test]
pub(crate) fn a_partition_is_not_reassigned_until_revoked_even_after_a_failover() {
    let (mut fixture, a, b) = fixture_with_pending_revocation();
    fixture.fail_over();
    let b = fixture.assert_heartbeat("b", b, &[], &[]);
    assert_eq!(fixture.type_and_state(), "consumer Reconciling");
    assert_eq!(fixture.commit("a", a, 1), ErrorCode::None);
    assert_eq!(fixture.assert_heartbeat("a", a, &[0], &[0]), b);
    fixture.assert_heartbeat("b", b, &[], &[1]);
    assert_eq!(
        [0, 1].map(|index| fixture.commit("a", a, index)),
        [ErrorCode::None, ErrorCode::StaleMemberEpoch]
    );
    let records = fixture.coordinator.log.len();
    assert_eq!(fixture.assert_heartbeat("a", a, &[0], &[0]), b, "a retry after a lost response succeeds");
    assert_eq!(fixture.send(&heartbeat_request("a", a, &[0, 1])), Err(ErrorCode::FencedMemberEpoch));
    fixture.assert_heartbeat("b", b, &[1], &[1]);
    assert_eq!(
        (fixture.coordinator.log.len(), fixture.type_and_state()),
        (records, "consumer Stable".into())
    );
}

/// Checks that a partition which a member must revoke is not reassigned to that member until it has confirmed
/// the revocation. Regression test for kafka#15212 and kafka#20781.
#[test]
fn a_partition_returns_to_its_owner_only_after_the_revocation_completes() {
    let (mut fixture, a, _) = fixture_with_pending_revocation();
    fixture.assert_heartbeat("b", -1, &[], &[]);
    fixture.assert_heartbeat("a", a, &[0, 1], &[0]);
    fixture.assert_heartbeat("a", a, &[0], &[0, 1]);
}

#[test]
fn a_member_that_does_not_revoke_in_time_is_reported_and_removed() {
    let (mut fixture, a, b) = fixture_with_pending_revocation();
    let image = fixture.environment.image.clone();
    let describe_request = || {
        DescribeGroups(
            6,
            image.clone(),
            DescribeGroupsRequest {
                groups: vec!["g".into()],
                include_rebalances: true,
                ..Default::default()
            },
        )
    };
    fixture.coordinator.advance_ms(8_998);
    fixture.assert_heartbeat("a", a, &[0, 1], &[0]);
    assert_eq!(fixture.call(describe_request()).groups[0].members[0].awaited_ms, 9_000);
    fixture.coordinator.advance_ms(1_000);
    fixture.assert_heartbeat("b", b, &[], &[0, 1]);
    assert_eq!(
        fixture.call(describe_request()).groups[0].rebalances[2].cause,
        "did not let go of its partitions for 10 s"
    );
    assert_eq!(fixture.commit("a", a, 0), ErrorCode::UnknownMemberId);
}

#[test]
fn a_static_member_that_rejoins_in_time_retains_its_epoch_and_partitions() {
    let mut fixture = fixture();
    let epoch = fixture.assert_heartbeat("old@web", 0, &[], &[0, 1]);
    assert_eq!(fixture.send(&heartbeat_request("new@web", 0, &[])), Err(ErrorCode::UnreleasedInstanceId));
    fixture.assert_heartbeat("old@web", -2, &[], &[]);
    fixture.fail_over();
    assert_eq!(fixture.assert_heartbeat("new@web", 0, &[], &[0, 1]), epoch);
    assert_eq!(fixture.send(&heartbeat_request("old@web", epoch, &[0, 1])), Err(ErrorCode::FencedInstanceId));
    fixture.assert_heartbeat("new@web", -1, &[], &[]);
    assert_eq!(fixture.type_and_state(), "consumer Empty");
}

/// Checks that a regex subscription picks up a new topic with the next heartbeat, and that removing the regex
/// bumps the member epoch. Regression test for kafka#21075.
#[test]
fn a_pattern_matches_new_topics_immediately_and_its_removal_bumps_the_epoch() {
    let mut fixture = fixture();
    let with_pattern = |pattern: Option<&str>, epoch| ConsumerGroupHeartbeatRequest {
        subscribed_topic_names: None,
        subscribed_topic_regex: pattern.map(Into::into),
        ..heartbeat_request("a", epoch, &[])
    };
    let (epoch, _) = fixture.send(&with_pattern(Some(r"\Qu.\E\w"), 0)).unwrap();
    fixture.environment.image = Arc::new(image("t:2,u.1:3,xu.1:1"));
    let (epoch, partitions) = fixture.send(&with_pattern(None, epoch)).unwrap();
    assert_eq!(partitions, [0, 1, 2]);
    assert_eq!(fixture.send(&with_pattern(Some(""), epoch)), Ok((epoch + 1, Vec::new())));
    for invalid_pattern in ["a)(b", "(?=a)", "((a{999}){999}){999}"] {
        PatternMatches::find(invalid_pattern.into(), &fixture.environment.image, |_| true).unwrap_err();
    }
}

/// Checks that a classic member which takes over the instance id of a static member does not inherit that
/// member's regex subscription. Regression test for kafka#20626.
#[test]
fn a_classic_member_does_not_inherit_the_pattern_of_the_static_one_that_it_replaces() {
    let mut fixture = AssignedGroupFixture::new("t:2,u:3", AssignedGroupConfig::for_consumer_group);
    let join_with_pattern = |member| ConsumerGroupHeartbeatRequest {
        subscribed_topic_names: None,
        subscribed_topic_regex: Some("u".into()),
        ..heartbeat_request(member, 0, &[])
    };
    assert_eq!(fixture.send(&join_with_pattern("old@web")).unwrap().1, [0, 1, 2]);
    let (epoch, _) = fixture.send(&join_with_pattern("other")).unwrap();
    fixture.assert_heartbeat("old@web", -2, &[], &[]);
    let (classic, ..) = fixture.rejoin_as("", Some("web"), &[]);
    fixture.fail_over();
    assert_eq!(
        fixture.rejoin_as(&classic, Some("web"), &[]).2,
        [0, 1],
        "only the partitions of t are assigned"
    );
    let repeated_heartbeat =
        ConsumerGroupHeartbeatRequest { member_epoch: epoch, ..join_with_pattern("other") };
    assert_eq!(fixture.send(&repeated_heartbeat).unwrap().1, [0, 1, 2]);
}

/// Regression test for platformatic/kafka#267: that client treated a rejected OffsetFetch as "no committed
/// offset", and skipped records.
#[test]
fn offset_fetch_accepts_the_previous_member_epoch() {
    let (mut fixture, a, b) = fixture_with_pending_revocation();
    assert_eq!(fixture.commit("a", a, 0), ErrorCode::None);
    assert_eq!(fixture.assert_heartbeat("a", a, &[0], &[0]), b);
    let results = [a, b, b + 1].map(|member_epoch| {
        let (group_id, member_id) = ("g".into(), Some("a".into()));
        let response = fixture.call(OffsetFetch(OffsetFetchRequestGroup {
            group_id,
            member_id,
            member_epoch,
            topics: None,
        }));
        (response.error_code, response.topics.len())
    });
    assert_eq!(results, [(ErrorCode::None, 1), (ErrorCode::None, 1), (ErrorCode::StaleMemberEpoch, 0)]);
}

/// Checks that a classic group with active members converts to a consumer group and back, and survives log
/// compaction and a coordinator failover in each state. Regression test for kafka#23514.
#[test]
fn an_active_group_upgrades_and_downgrades_across_compaction() {
    let mut fixture = fixture();
    let (old, generation, _) = fixture.rejoin("", &[]);
    fixture.environment.config.can_upgrade = false;
    assert_eq!(fixture.send(&heartbeat_request("new", 0, &[])), Err(ErrorCode::GroupIdNotFound));
    fixture.environment.config.can_upgrade = true;
    let epoch = fixture.assert_heartbeat("new", 0, &[], &[]);
    fixture.fail_over();
    assert!(fixture.must_rejoin(&old, generation));
    assert_eq!(fixture.rejoin(&old, &[0, 1]).2, [0]);
    assert_eq!(fixture.commit(&old, generation, 1), ErrorCode::None);
    let epoch = fixture.assert_heartbeat("new", epoch, &[], &[]);
    let (_, generation, _) = fixture.rejoin(&old, &[0]);
    fixture.assert_heartbeat("new", epoch, &[], &[1]);
    fixture.assert_heartbeat("new", -1, &[], &[]);
    assert!(fixture.must_rejoin(&old, generation));
    let (_, generation, partitions) = fixture.rejoin(&old, &[0]);
    assert_eq!(partitions, [0, 1]);
    assert!(fixture.must_rejoin(&old, generation));
    fixture.fail_over();
    assert_eq!(
        fixture.type_and_state(),
        "classic PreparingRebalance",
        "no member has been notified yet that it is the leader"
    );
    assert!(fixture.must_rejoin(&old, generation));
    assert_eq!(fixture.commit(&old, generation, 1), ErrorCode::None);
    assert!(fixture.coordinator.replay_log().assigned.is_empty());
    fixture.rejoin(&old, &[0, 1]);
    fixture.fail_over();
    assert_eq!(fixture.type_and_state(), "classic Stable");
}

/// Checks that the coordinator starts a rebalance for new partitions after the last member that uses the
/// consumer protocol has left. With `group.consumer.migration.policy=upgrade` the group remains a consumer
/// group, so it has no group leader that would detect them.
#[test]
fn classic_members_that_are_alone_in_a_consumer_group_get_new_partitions() {
    let mut fixture = fixture();
    fixture.environment.config.can_downgrade = false;
    let (old, ..) = fixture.rejoin("", &[]);
    fixture.assert_heartbeat("new", 0, &[], &[]);
    fixture.assert_heartbeat("new", -1, &[], &[]);
    let (_, generation, _) = fixture.rejoin(&old, &[0, 1]);
    assert!(!fixture.must_rejoin(&old, generation));
    fixture.environment.image = Arc::new(image("t:3,u:1"));
    assert!(fixture.must_rejoin(&old, generation));
    assert_eq!(fixture.rejoin(&old, &[0, 1]).2, [0, 1, 2]);
}

#[test]
fn a_protocol_upgrade_survives_truncation_after_any_record() {
    for retained in 1..10 {
        let mut fixture = fixture();
        let (old, generation, _) = fixture.rejoin("", &[]);
        fixture.assert_heartbeat("new", 0, &[], &[]);
        fixture.coordinator.resign();
        fixture.coordinator.log.truncate(retained);
        fixture.coordinator.become_leader();
        assert_eq!(fixture.commit(&old, generation, 1), ErrorCode::None);
        fixture.assert_heartbeat("new", 0, &[], &[]);
    }
}

#[test]
fn an_empty_group_expires_with_its_offsets() {
    let mut fixture = fixture();
    let epoch = fixture.assert_heartbeat("a", 0, &[], &[0, 1]);
    fixture.commit("a", epoch, 0);
    for expected in ["consumer Empty", ""] {
        fixture.coordinator.jump_wall_ms(8 * 86_400_000);
        fixture.coordinator.advance_ms(600_000);
        assert_eq!(fixture.type_and_state(), expected);
    }
    assert_eq!(fixture.coordinator.replay_log(), Default::default());
}
