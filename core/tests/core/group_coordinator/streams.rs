//! Tests of streams groups (KIP-1071).

use super::assigned::AssignedGroupFixture;
use super::share_text::image;
use highwater_core::config::AssignedGroupConfig;
use highwater_core::coordinator::group::assigned::StreamsHeartbeatReply;
use highwater_core::coordinator::group::requests::StreamsHeartbeat;
use highwater_protocol::ErrorCode;
use highwater_protocol::messages::*;
use std::sync::Arc;

/// A simulated member of a streams group, represented by the next heartbeat request that it will send.
struct StreamThread(StreamsGroupHeartbeatRequest);

fn topic(name: &str) -> Vec<StreamsTopicInfo> {
    vec![StreamsTopicInfo { name: name.into(), ..Default::default() }]
}

fn stateful_subtopology() -> StreamsSubtopology {
    StreamsSubtopology {
        subtopology_id: "0".into(),
        source_topics: vec!["t".into()],
        state_changelog_topics: topic("log"),
        ..Default::default()
    }
}

impl StreamThread {
    fn new(id: &str, subtopologies: Vec<StreamsSubtopology>) -> Self {
        Self(StreamsGroupHeartbeatRequest {
            group_id: "g".into(),
            member_id: id.into(),
            rebalance_timeout_ms: 10_000,
            topology: Some(StreamsTopology { epoch: 0, subtopologies }),
            active_tasks: Some(Vec::new()),
            standby_tasks: Some(Vec::new()),
            warmup_tasks: Some(Vec::new()),
            task_offsets: Some(Vec::new()),
            ..Default::default()
        })
    }

    /// Sends this member's next StreamsGroupHeartbeat request, and returns the reply. Copies the member epoch
    /// and any assigned tasks from the response into the following request, as a client that accepts them at
    /// once would.
    fn heartbeat(&mut self, fixture: &mut AssignedGroupFixture) -> StreamsHeartbeatReply {
        let reply = fixture.call(StreamsHeartbeat(fixture.context(), Box::new(self.0.clone())));
        let (response, next) = (reply.response.clone(), &mut self.0);
        (next.topology, next.member_epoch) = (None, response.member_epoch);
        if response.active_tasks.is_some() {
            (next.active_tasks, next.standby_tasks, next.warmup_tasks) =
                (response.active_tasks, response.standby_tasks, response.warmup_tasks);
        }
        reply
    }
}

/// Sends five heartbeats from each thread in turn, so that the assignment converges. Returns each thread's task
/// partitions as `active/standby/warm-up`, with spaces between threads: in `01// //1` the first thread runs
/// tasks 0 and 1, and the second warms up task 1.
fn settle(fixture: &mut AssignedGroupFixture, threads: &mut [StreamThread]) -> String {
    for index in 0..5 * threads.len() {
        assert_eq!(threads[index % threads.len()].heartbeat(fixture).response.error_code, ErrorCode::None);
    }
    let format_partitions = |tasks: &Option<Vec<StreamsTaskIds>>| {
        tasks.iter().flatten().flat_map(|it| &it.partitions).map(i32::to_string).collect::<String>()
    };
    let per_thread = threads.iter().map(|StreamThread(it)| {
        [&it.active_tasks, &it.standby_tasks, &it.warmup_tasks].map(format_partitions).join("/")
    });
    per_thread.collect::<Vec<_>>().join(" ")
}

#[test]
fn a_task_moves_after_warm_up_and_a_standby_takes_over() {
    let mut fixture = AssignedGroupFixture::new("t:2,log:2", AssignedGroupConfig::for_streams_group);
    let mut threads = ["a", "b"].map(|id| StreamThread::new(id, vec![stateful_subtopology()]));
    let task_offsets_at =
        |offset| Some(vec![StreamsTaskOffset { subtopology_id: "0".into(), partition: 1, offset }]);
    (threads[1].0.task_offsets, threads[1].0.task_end_offsets) =
        (task_offsets_at(5), task_offsets_at(50_000));
    assert_eq!(settle(&mut fixture, &mut threads), "01// //1");
    fixture.fail_over();
    assert_eq!(settle(&mut fixture, &mut threads), "01// //1");
    threads[1].0.task_offsets = task_offsets_at(40_000);
    assert_eq!(settle(&mut fixture, &mut threads), "0// 1//");
    fixture.environment.config.standby_replicas = 1;
    assert_eq!(settle(&mut fixture, &mut threads), "0/1/ 1/0/");
    threads[0].0.member_epoch = -1;
    threads[0].heartbeat(&mut fixture);
    assert_eq!(settle(&mut fixture, &mut threads[1..]), "01//");
}

/// Creates a group in which member `b` warms up task 1, and then fails the coordinator over. `b` does not
/// resend its task offsets to the new coordinator, because they have not changed.
fn fixture_with_unreported_warm_up() -> (AssignedGroupFixture, [StreamThread; 2]) {
    let mut fixture = AssignedGroupFixture::new("t:2,log:2", AssignedGroupConfig::for_streams_group);
    fixture.environment.config.task_offset_interval_ms = 1000;
    let mut threads = ["a", "b"].map(|id| StreamThread::new(id, vec![stateful_subtopology()]));
    assert_eq!(settle(&mut fixture, &mut threads), "01// //1");
    fixture.fail_over();
    threads[1].0.task_offsets = None;
    (fixture, threads)
}

#[test]
fn a_task_moves_after_a_timeout_if_the_member_reports_no_offsets() {
    let (mut fixture, mut threads) = fixture_with_unreported_warm_up();
    assert_eq!(settle(&mut fixture, &mut threads), "01// //1");
    fixture.coordinator.advance_ms(2000);
    assert_eq!(settle(&mut fixture, &mut threads), "0// 1//");
}

#[test]
fn a_task_is_never_both_active_and_warming_up_on_one_member() {
    let (mut fixture, mut threads) = fixture_with_unreported_warm_up();
    threads[0].0.member_epoch = -1;
    threads[0].heartbeat(&mut fixture);
    assert_eq!(settle(&mut fixture, &mut threads[1..]), "01//");
}

#[test]
fn a_member_that_missed_its_promotion_must_first_revoke_its_warm_up_task() {
    let (mut fixture, [mut a, mut b]) = fixture_with_unreported_warm_up();
    a.0.member_epoch = -1;
    a.heartbeat(&mut fixture);
    let lost = StreamThread(b.0.clone()).heartbeat(&mut fixture).response;
    assert_eq!(lost.active_tasks.unwrap()[0].partitions, [0, 1]);
    // The changelog's partition count no longer matches the source topic's, so all tasks are revoked.
    fixture.environment.image = Arc::new(image("t:3,log:2"));
    assert_eq!(
        b.heartbeat(&mut fixture).response.member_epoch,
        lost.member_epoch,
        "b still reports its warm-up task"
    );
    assert!(b.heartbeat(&mut fixture).response.member_epoch > lost.member_epoch);
}

/// Checks that a static member which moves to another process gets no task while a thread of that process has a
/// standby of the task. All threads of one process share a task's state directory, so only one of them may own
/// the task in any role.
#[test]
fn a_static_member_that_rejoins_in_another_process_waits_for_standbys_in_that_process() {
    let mut fixture = AssignedGroupFixture::new("t:2,log:2", AssignedGroupConfig::for_streams_group);
    fixture.environment.config.standby_replicas = 1;
    let thread = |id: &str, instance: &str, process: &str| {
        StreamThread(StreamsGroupHeartbeatRequest {
            instance_id: Some(instance.into()),
            process_id: Some(process.into()),
            task_offsets: None,
            ..StreamThread::new(id, vec![stateful_subtopology()]).0
        })
    };
    let mut threads = [thread("a", "first", "left"), thread("b", "second", "right")];
    assert_eq!(settle(&mut fixture, &mut threads), "0/1/ 1/0/");
    threads[1].0.member_epoch = -2;
    threads[1].heartbeat(&mut fixture);
    threads[1] = thread("c", "second", "left");
    assert_eq!(settle(&mut fixture, &mut threads[1..]), "//", "a still has a standby of task 1");
    assert_eq!(settle(&mut fixture, &mut threads), "0// 1//");
}

#[test]
fn internal_topics_get_the_partition_count_of_copartitioned_topics() {
    let mut fixture = AssignedGroupFixture::new("t:2", AssignedGroupConfig::for_streams_group);
    let join = StreamsCopartitionGroup {
        source_topics: vec![0],
        repartition_source_topics: vec![0],
        ..Default::default()
    };
    let reader = StreamsSubtopology {
        repartition_source_topics: topic("r"),
        copartition_groups: vec![join],
        ..stateful_subtopology()
    };
    let writer = StreamsSubtopology {
        subtopology_id: "1".into(),
        source_topics: vec!["u".into()],
        repartition_sink_topics: vec!["r".into()],
        ..Default::default()
    };
    let mut thread = StreamThread::new("a", vec![writer, reader]);
    assert_eq!(
        thread.heartbeat(&mut fixture).response.status.unwrap()[0].status_code,
        StreamsStatus::MISSING_SOURCE_TOPICS
    );
    fixture.environment.image = Arc::new(image("t:2,u:3"));
    let missing = thread.heartbeat(&mut fixture).missing_topics;
    assert_eq!(
        missing.iter().map(|it| (&*it.name, it.num_partitions)).collect::<Vec<_>>(),
        [("log", 2), ("r", 2)]
    );
    fixture.environment.image = Arc::new(image("t:2,u:3,log:2,r:2"));
    assert_eq!(settle(&mut fixture, &mut [thread]), "01012//");
    assert_eq!(
        StreamThread::new("b", vec![stateful_subtopology()]).heartbeat(&mut fixture).response.error_code,
        ErrorCode::StreamsInvalidTopologyEpoch
    );
}
