//! Tests of consumer groups (KIP-848), including the upgrade from the classic protocol and the downgrade to it.

use super::cell::{Cell, Output};
use super::share_text::image;
use highwater_core::config::{AssignedGroupConfig, ConfigMap, Layers};
use highwater_core::coordinator::group::assigned::{ConsumerAnswer, Environment, HeartbeatContext, Matches};
use highwater_core::coordinator::group::questions::*;
use highwater_core::coordinator::group::{GroupConfig, GroupCoordinator, JoinContext};
use highwater_core::coordinator::{Question, ShardConfig};
use highwater_core::ids::{BrokerId, Token};
use highwater_protocol::messages::*;
use highwater_protocol::{ErrorCode, Message, Uuid};
use std::sync::Arc;
use std::time::Duration;

const T: Uuid = Uuid([b't'; 16]);

/// A group coordinator shard with the metadata and config that its requests need. All helper methods address
/// the group `g`.
pub(super) struct Stage {
    pub(super) cell: Cell,
    pub(super) environment: Environment,
}

impl Stage {
    /// Creates a loaded coordinator without assignment delays. `topics` lists the topics and their partition
    /// counts, as in `t:2,u:3`.
    pub(super) fn new(topics: &str, config: fn(&Layers<'_>, &ConfigMap) -> AssignedGroupConfig) -> Self {
        let mut cell = Cell::new(
            GroupConfig { initial_rebalance_delay: Duration::ZERO, ..Default::default() },
            ShardConfig::default(),
        );
        cell.lead();
        let (image, none) = (Arc::new(image(topics)), ConfigMap::new());
        let config = AssignedGroupConfig {
            assignment_interval: Duration::ZERO,
            initial_delay: Duration::ZERO,
            ..config(&image.layers(BrokerId(1), &none), &none)
        };
        Self { cell, environment: Environment { image, config } }
    }

    /// Sends `request` to the coordinator, advances the clock by 1 ms, and returns the reply.
    pub(super) fn ask<Q: Question<Coordinator = GroupCoordinator>>(&mut self, question: Q) -> Q::Answer {
        self.cell.request(Token(1), question.into_request());
        self.cell.advance_ms(1);
        let reply = self
            .cell
            .outputs
            .drain(..)
            .find_map(|out| if let Output::Reply(_, reply) = out { Some(reply) } else { None });
        Q::answer(reply.expect("the coordinator replies"))
    }

    pub(super) fn context(&self) -> HeartbeatContext {
        HeartbeatContext { environment: Arc::new(self.environment.clone()), ..Default::default() }
    }

    /// Simulates a coordinator failover: resigns, compacts the log, and reloads it in a new leader epoch.
    pub(super) fn fail_over(&mut self) {
        self.cell.resign();
        self.cell.compact(false);
        self.cell.lead();
    }

    /// Sends a consumer heartbeat, and returns the member epoch and the assigned partitions from the response.
    /// Resolves a regex subscription if the coordinator requests that.
    fn send(&mut self, request: &ConsumerGroupHeartbeatRequest) -> Result<(i32, Vec<i32>), ErrorCode> {
        let mut context = self.context();
        loop {
            match self.ask(ConsumerHeartbeat(context.clone(), request.clone())) {
                ConsumerAnswer::Match(pattern) => {
                    context.matches =
                        Some(Matches::find(pattern, &self.environment.image, |_| true).unwrap());
                }
                ConsumerAnswer::Response(answer) if answer.error_code.is_error() => {
                    return Err(answer.error_code);
                }
                ConsumerAnswer::Response(answer) => {
                    let topics = answer.assignment.into_iter().flat_map(|it| it.topic_partitions);
                    return Ok((answer.member_epoch, topics.flat_map(|it| it.partitions).collect()));
                }
            }
        }
    }

    /// Sends a heartbeat that reports the partitions `owned`, asserts that the response assigns `expected`, and
    /// returns the new member epoch.
    #[track_caller]
    fn beat(&mut self, member: &str, epoch: i32, owned: &[i32], gets: &[i32]) -> i32 {
        let (epoch, got) = self.send(&beat(member, epoch, owned)).unwrap();
        assert_eq!(got, gets);
        epoch
    }

    pub(super) fn commit(&mut self, member: &str, epoch: i32, partition_index: i32) -> ErrorCode {
        let partitions = vec![OffsetCommitRequestPartition { partition_index, ..Default::default() }];
        let topics = vec![OffsetCommitRequestTopic { name: "t".into(), topic_id: T, partitions }];
        let request = OffsetCommitRequest {
            group_id: "g".into(),
            member_id: member.into(),
            generation_id_or_member_epoch: epoch,
            topics,
            ..Default::default()
        };
        self.ask(OffsetCommit(9, request)).topics[0].partitions[0].error_code
    }

    /// Returns the group's type and state as ListGroups reports them, or an empty string if the group does not
    /// exist.
    fn listed(&mut self) -> String {
        self.ask(ListGroups(Default::default()))
            .groups
            .iter()
            .map(|it| format!("{} {}", it.group_type, it.group_state))
            .collect()
    }

    /// Sends JoinGroup and SyncGroup as a cooperative classic member, and returns the member id, generation and
    /// assigned partitions. If the member is the group leader, it assigns both partitions to itself.
    fn rejoin(&mut self, member: &str, owned: &[i32]) -> (String, i32, Vec<i32>) {
        self.rejoin_as(member, None, owned)
    }

    fn rejoin_as(&mut self, member: &str, instance: Option<&str>, owned: &[i32]) -> (String, i32, Vec<i32>) {
        let of_t = |partitions: &[i32]| {
            vec![ConsumerProtocolTopicPartition { topic: "t".into(), partitions: partitions.into() }]
        };
        let subscription = ConsumerProtocolSubscription {
            topics: vec!["t".into()],
            owned_partitions: of_t(owned),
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
        let JoinGroupResponse { member_id, generation_id, .. } = self.ask(JoinGroup(context, request));
        let assignment = ConsumerProtocolAssignment { assigned_partitions: of_t(&[0, 1]), user_data: None }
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
        let (got, _) =
            ConsumerProtocolAssignment::from_versioned_bytes(&self.ask(SyncGroup(0, request)).assignment)
                .unwrap();
        (member_id, generation_id, got.assigned_partitions.into_iter().flat_map(|it| it.partitions).collect())
    }

    /// Sends a classic heartbeat, and returns whether the response is `REBALANCE_IN_PROGRESS`.
    fn is_called(&mut self, member: &str, generation_id: i32) -> bool {
        let request = HeartbeatRequest {
            group_id: "g".into(),
            member_id: member.into(),
            generation_id,
            ..Default::default()
        };
        self.ask(Heartbeat(self.environment.image.clone(), request)).error_code
            == ErrorCode::RebalanceInProgress
    }
}

/// Builds a consumer heartbeat that subscribes to topic `t`. A `member` of the form `name@instance` is a static
/// member with that instance id.
fn beat(member: &str, member_epoch: i32, owned: &[i32]) -> ConsumerGroupHeartbeatRequest {
    ConsumerGroupHeartbeatRequest {
        group_id: "g".into(),
        member_id: member.into(),
        member_epoch,
        instance_id: member.split_once('@').map(|(_, instance)| instance.into()),
        rebalance_timeout_ms: 10_000,
        subscribed_topic_names: Some(vec!["t".into()]),
        topic_partitions: Some(
            owned.iter().map(|index| TopicPartitions { topic_id: T, partitions: vec![*index] }).collect(),
        ),
        ..Default::default()
    }
}

fn stage() -> Stage {
    Stage::new("t:2", AssignedGroupConfig::of_consumers)
}

/// Creates a group in which member `a` must still revoke partition 1 so that member `b` can receive it. Also
/// returns the member epochs of `a` and `b`.
fn in_a_move() -> (Stage, i32, i32) {
    let mut stage = stage();
    let (a, b) = (stage.beat("a", 0, &[], &[0, 1]), stage.beat("b", 0, &[], &[]));
    assert_eq!(stage.beat("a", a, &[0, 1], &[0]), a);
    (stage, a, b)
}

#[test]
fn a_new_coordinator_never_describes_members_without_their_partitions() {
    let (mut stage, ..) = in_a_move();
    stage.fail_over();
    let (_, group) = stage.ask(ConsumerDescribe(stage.environment.image.clone(), vec!["g".into()])).remove(0);
    let members =
        group.expect("the group is described before any member has sent a heartbeat").members;
    let topics = members.into_iter().flat_map(|member| member.assignment.topic_partitions);
    let partitions: Vec<_> = topics.map(|topic| (topic.topic_name, topic.partitions)).collect();
    assert_eq!(partitions, [("t".to_owned(), vec![0])]);
}

#[test]
pub(crate) fn a_partition_waits_for_its_old_owner_also_after_a_fail_over() {
    let (mut stage, a, b) = in_a_move();
    stage.fail_over();
    let b = stage.beat("b", b, &[], &[]);
    assert_eq!(stage.listed(), "consumer Reconciling");
    assert_eq!(stage.commit("a", a, 1), ErrorCode::None);
    assert_eq!(stage.beat("a", a, &[0], &[0]), b);
    stage.beat("b", b, &[], &[1]);
    assert_eq!(
        [0, 1].map(|index| stage.commit("a", a, index)),
        [ErrorCode::None, ErrorCode::StaleMemberEpoch]
    );
    let records = stage.cell.log.len();
    assert_eq!(stage.beat("a", a, &[0], &[0]), b, "a retry after a lost response succeeds");
    assert_eq!(stage.send(&beat("a", a, &[0, 1])), Err(ErrorCode::FencedMemberEpoch));
    stage.beat("b", b, &[1], &[1]);
    assert_eq!((stage.cell.log.len(), stage.listed()), (records, "consumer Stable".into()));
}

/// Regression test for kafka#15212 and kafka#20781.
#[test]
fn a_partition_that_comes_back_is_given_once_its_revocation_has_ended() {
    let (mut stage, a, _) = in_a_move();
    stage.beat("b", -1, &[], &[]);
    stage.beat("a", a, &[0, 1], &[0]);
    stage.beat("a", a, &[0], &[0, 1]);
}

#[test]
fn a_member_that_does_not_let_go_is_named_and_removed() {
    let (mut stage, a, b) = in_a_move();
    let image = stage.environment.image.clone();
    let question = || {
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
    stage.cell.advance_ms(8_998);
    stage.beat("a", a, &[0, 1], &[0]);
    assert_eq!(stage.ask(question()).groups[0].members[0].awaited_ms, 9_000);
    stage.cell.advance_ms(1_000);
    stage.beat("b", b, &[], &[0, 1]);
    assert_eq!(
        stage.ask(question()).groups[0].rebalances[2].cause,
        "did not let go of its partitions for 10 s"
    );
    assert_eq!(stage.commit("a", a, 0), ErrorCode::UnknownMemberId);
}

#[test]
fn a_static_member_that_is_back_soon_keeps_its_epoch_and_partitions() {
    let mut stage = stage();
    let epoch = stage.beat("old@web", 0, &[], &[0, 1]);
    assert_eq!(stage.send(&beat("new@web", 0, &[])), Err(ErrorCode::UnreleasedInstanceId));
    stage.beat("old@web", -2, &[], &[]);
    stage.fail_over();
    assert_eq!(stage.beat("new@web", 0, &[], &[0, 1]), epoch);
    assert_eq!(stage.send(&beat("old@web", epoch, &[0, 1])), Err(ErrorCode::FencedInstanceId));
    stage.beat("new@web", -1, &[], &[]);
    assert_eq!(stage.listed(), "consumer Empty");
}

/// Regression test for kafka#21075.
#[test]
fn a_pattern_finds_new_topics_at_once_and_its_end_moves_the_epoch() {
    let mut stage = stage();
    let with = |pattern: Option<&str>, epoch| ConsumerGroupHeartbeatRequest {
        subscribed_topic_names: None,
        subscribed_topic_regex: pattern.map(Into::into),
        ..beat("a", epoch, &[])
    };
    let (epoch, _) = stage.send(&with(Some(r"\Qu.\E\w"), 0)).unwrap();
    stage.environment.image = Arc::new(image("t:2,u.1:3,xu.1:1"));
    let (epoch, partitions) = stage.send(&with(None, epoch)).unwrap();
    assert_eq!(partitions, [0, 1, 2]);
    assert_eq!(stage.send(&with(Some(""), epoch)), Ok((epoch + 1, Vec::new())));
    for bad in ["a)(b", "(?=a)", "((a{999}){999}){999}"] {
        Matches::find(bad.into(), &stage.environment.image, |_| true).unwrap_err();
    }
}

/// Regression test for kafka#20626.
#[test]
fn a_classic_member_does_not_inherit_the_pattern_of_the_static_one_that_it_replaces() {
    let mut stage = Stage::new("t:2,u:3", AssignedGroupConfig::of_consumers);
    let of_u = |member| ConsumerGroupHeartbeatRequest {
        subscribed_topic_names: None,
        subscribed_topic_regex: Some("u".into()),
        ..beat(member, 0, &[])
    };
    assert_eq!(stage.send(&of_u("old@web")).unwrap().1, [0, 1, 2]);
    let (epoch, _) = stage.send(&of_u("other")).unwrap();
    stage.beat("old@web", -2, &[], &[]);
    let (classic, ..) = stage.rejoin_as("", Some("web"), &[]);
    stage.fail_over();
    assert_eq!(stage.rejoin_as(&classic, Some("web"), &[]).2, [0, 1], "only the partitions of t are assigned");
    let again = ConsumerGroupHeartbeatRequest { member_epoch: epoch, ..of_u("other") };
    assert_eq!(stage.send(&again).unwrap().1, [0, 1, 2]);
}

/// Regression test for platformatic/kafka#267: that client treated a rejected OffsetFetch as "no committed
/// offset", and skipped records.
#[test]
fn offsets_are_told_to_a_member_whose_epoch_has_just_moved() {
    let (mut stage, a, b) = in_a_move();
    assert_eq!(stage.commit("a", a, 0), ErrorCode::None);
    assert_eq!(stage.beat("a", a, &[0], &[0]), b);
    let told = [a, b, b + 1].map(|member_epoch| {
        let (group_id, member_id) = ("g".into(), Some("a".into()));
        let answer = stage.ask(OffsetFetch(OffsetFetchRequestGroup {
            group_id,
            member_id,
            member_epoch,
            topics: None,
        }));
        (answer.error_code, answer.topics.len())
    });
    assert_eq!(told, [(ErrorCode::None, 1), (ErrorCode::None, 1), (ErrorCode::StaleMemberEpoch, 0)]);
}

/// Regression test for kafka#23514.
#[test]
fn a_living_group_changes_its_protocol_and_back_across_compaction() {
    let mut stage = stage();
    let (old, generation, _) = stage.rejoin("", &[]);
    stage.environment.config.may_upgrade = false;
    assert_eq!(stage.send(&beat("new", 0, &[])), Err(ErrorCode::GroupIdNotFound));
    stage.environment.config.may_upgrade = true;
    let epoch = stage.beat("new", 0, &[], &[]);
    stage.fail_over();
    assert!(stage.is_called(&old, generation));
    assert_eq!(stage.rejoin(&old, &[0, 1]).2, [0]);
    assert_eq!(stage.commit(&old, generation, 1), ErrorCode::None);
    let epoch = stage.beat("new", epoch, &[], &[]);
    let (_, generation, _) = stage.rejoin(&old, &[0]);
    stage.beat("new", epoch, &[], &[1]);
    stage.beat("new", -1, &[], &[]);
    assert!(stage.is_called(&old, generation));
    let (_, generation, partitions) = stage.rejoin(&old, &[0]);
    assert_eq!(partitions, [0, 1]);
    assert!(stage.is_called(&old, generation));
    stage.fail_over();
    assert_eq!(stage.listed(), "classic PreparingRebalance", "no member has been notified yet that it is the leader");
    assert!(stage.is_called(&old, generation));
    assert_eq!(stage.commit(&old, generation, 1), ErrorCode::None);
    assert!(stage.cell.replayed().assigned.is_empty());
    stage.rejoin(&old, &[0, 1]);
    stage.fail_over();
    assert_eq!(stage.listed(), "classic Stable");
}

/// With `group.consumer.migration.policy=upgrade` the group remains a consumer group. It therefore has no group
/// leader that would detect new partitions, and the coordinator must start the rebalance.
#[test]
fn classic_members_that_are_alone_in_a_consumer_group_get_new_partitions() {
    let mut stage = stage();
    stage.environment.config.may_downgrade = false;
    let (old, ..) = stage.rejoin("", &[]);
    stage.beat("new", 0, &[], &[]);
    stage.beat("new", -1, &[], &[]);
    let (_, generation, _) = stage.rejoin(&old, &[0, 1]);
    assert!(!stage.is_called(&old, generation));
    stage.environment.image = Arc::new(image("t:3,u:1"));
    assert!(stage.is_called(&old, generation));
    assert_eq!(stage.rejoin(&old, &[0, 1]).2, [0, 1, 2]);
}

#[test]
fn a_change_of_protocol_may_be_cut_behind_any_record() {
    for kept in 1..10 {
        let mut stage = stage();
        let (old, generation, _) = stage.rejoin("", &[]);
        stage.beat("new", 0, &[], &[]);
        stage.cell.resign();
        stage.cell.log.truncate(kept);
        stage.cell.lead();
        assert_eq!(stage.commit(&old, generation, 1), ErrorCode::None);
        stage.beat("new", 0, &[], &[]);
    }
}

#[test]
fn an_empty_group_expires_with_its_offsets() {
    let mut stage = stage();
    let epoch = stage.beat("a", 0, &[], &[0, 1]);
    stage.commit("a", epoch, 0);
    for expected in ["consumer Empty", ""] {
        stage.cell.jump_wall_ms(8 * 86_400_000);
        stage.cell.advance_ms(600_000);
        assert_eq!(stage.listed(), expected);
    }
    assert_eq!(stage.cell.replayed(), Default::default());
}
