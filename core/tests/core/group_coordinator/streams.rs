//! Tests of streams groups (KIP-1071).

use super::assigned::Stage;
use super::share_text::image;
use highwater_core::config::AssignedGroupConfig;
use highwater_core::coordinator::group::assigned::StreamsAnswer;
use highwater_core::coordinator::group::questions::StreamsHeartbeat;
use highwater_protocol::ErrorCode;
use highwater_protocol::messages::*;
use std::sync::Arc;

/// A simulated member of a streams group, represented by the next heartbeat request that it will send.
struct Thread(StreamsGroupHeartbeatRequest);

fn topic(name: &str) -> Vec<StreamsTopicInfo> {
    vec![StreamsTopicInfo { name: name.into(), ..Default::default() }]
}

fn counting() -> StreamsSubtopology {
    StreamsSubtopology {
        subtopology_id: "0".into(),
        source_topics: vec!["t".into()],
        state_changelog_topics: topic("log"),
        ..Default::default()
    }
}

impl Thread {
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

    /// Sends the heartbeat, and copies the epoch and the assigned tasks from the response into the next
    /// heartbeat.
    fn beat(&mut self, stage: &mut Stage) -> StreamsAnswer {
        let answer = stage.ask(StreamsHeartbeat(stage.context(), Box::new(self.0.clone())));
        let (told, next) = (answer.response.clone(), &mut self.0);
        (next.topology, next.member_epoch) = (None, told.member_epoch);
        if told.active_tasks.is_some() {
            (next.active_tasks, next.standby_tasks, next.warmup_tasks) =
                (told.active_tasks, told.standby_tasks, told.warmup_tasks);
        }
        answer
    }
}

/// Sends five rounds of heartbeats, and returns each thread's task partitions as `active/standby/warm-up`, with
/// spaces between threads.
fn settle(stage: &mut Stage, threads: &mut [Thread]) -> String {
    for turn in 0..5 * threads.len() {
        assert_eq!(threads[turn % threads.len()].beat(stage).response.error_code, ErrorCode::None);
    }
    let numbers = |tasks: &Option<Vec<StreamsTaskIds>>| {
        tasks.iter().flatten().flat_map(|it| &it.partitions).map(i32::to_string).collect::<String>()
    };
    let each = threads
        .iter()
        .map(|Thread(it)| [&it.active_tasks, &it.standby_tasks, &it.warmup_tasks].map(numbers).join("/"));
    each.collect::<Vec<_>>().join(" ")
}

#[test]
fn a_task_moves_once_its_copy_is_warm_and_a_standby_takes_over() {
    let mut stage = Stage::new("t:2,log:2", AssignedGroupConfig::of_streams);
    let mut threads = ["a", "b"].map(|id| Thread::new(id, vec![counting()]));
    let at = |offset| Some(vec![StreamsTaskOffset { subtopology_id: "0".into(), partition: 1, offset }]);
    (threads[1].0.task_offsets, threads[1].0.task_end_offsets) = (at(5), at(50_000));
    assert_eq!(settle(&mut stage, &mut threads), "01// //1");
    stage.fail_over();
    assert_eq!(settle(&mut stage, &mut threads), "01// //1");
    threads[1].0.task_offsets = at(40_000);
    assert_eq!(settle(&mut stage, &mut threads), "0// 1//");
    stage.environment.config.standbys = 1;
    assert_eq!(settle(&mut stage, &mut threads), "0/1/ 1/0/");
    threads[0].0.member_epoch = -1;
    threads[0].beat(&mut stage);
    assert_eq!(settle(&mut stage, &mut threads[1..]), "01//");
}

/// Creates a group in which member `b` warms up task 1, and then fails the coordinator over. `b` does not
/// resend its task offsets to the new coordinator, because they have not changed.
fn warming_up_in_silence() -> (Stage, [Thread; 2]) {
    let mut stage = Stage::new("t:2,log:2", AssignedGroupConfig::of_streams);
    stage.environment.config.task_offset_interval_ms = 1000;
    let mut threads = ["a", "b"].map(|id| Thread::new(id, vec![counting()]));
    assert_eq!(settle(&mut stage, &mut threads), "01// //1");
    stage.fail_over();
    threads[1].0.task_offsets = None;
    (stage, threads)
}

#[test]
fn a_task_does_not_wait_for_ever_for_a_member_that_does_not_report() {
    let (mut stage, mut threads) = warming_up_in_silence();
    assert_eq!(settle(&mut stage, &mut threads), "01// //1");
    stage.cell.advance_ms(2000);
    assert_eq!(settle(&mut stage, &mut threads), "0// 1//");
}

#[test]
fn a_member_does_not_run_a_task_and_warm_it_up_at_once() {
    let (mut stage, mut threads) = warming_up_in_silence();
    threads[0].0.member_epoch = -1;
    threads[0].beat(&mut stage);
    assert_eq!(settle(&mut stage, &mut threads[1..]), "01//");
}

#[test]
fn a_member_that_missed_its_promotion_is_awaited_until_it_drops_its_copy() {
    let (mut stage, [mut a, mut b]) = warming_up_in_silence();
    a.0.member_epoch = -1;
    a.beat(&mut stage);
    let lost = Thread(b.0.clone()).beat(&mut stage).response;
    assert_eq!(lost.active_tasks.unwrap()[0].partitions, [0, 1]);
    // The changelog's partition count no longer matches the source topic's, so all tasks are revoked.
    stage.environment.image = Arc::new(image("t:3,log:2"));
    assert_eq!(b.beat(&mut stage).response.member_epoch, lost.member_epoch, "b still reports its warm-up task");
    assert!(b.beat(&mut stage).response.member_epoch > lost.member_epoch);
}

/// All threads of one process share a task's state directory, so only one of them may own the task in any role.
#[test]
fn a_static_member_that_comes_back_in_another_process_waits_for_the_copies_there() {
    let mut stage = Stage::new("t:2,log:2", AssignedGroupConfig::of_streams);
    stage.environment.config.standbys = 1;
    let thread = |id: &str, instance: &str, process: &str| {
        Thread(StreamsGroupHeartbeatRequest {
            instance_id: Some(instance.into()),
            process_id: Some(process.into()),
            task_offsets: None,
            ..Thread::new(id, vec![counting()]).0
        })
    };
    let mut threads = [thread("a", "first", "left"), thread("b", "second", "right")];
    assert_eq!(settle(&mut stage, &mut threads), "0/1/ 1/0/");
    threads[1].0.member_epoch = -2;
    threads[1].beat(&mut stage);
    threads[1] = thread("c", "second", "left");
    assert_eq!(settle(&mut stage, &mut threads[1..]), "//", "a still has a standby of task 1");
    assert_eq!(settle(&mut stage, &mut threads), "0// 1//");
}

#[test]
fn internal_topics_get_the_partitions_of_what_they_are_joined_with() {
    let mut stage = Stage::new("t:2", AssignedGroupConfig::of_streams);
    let join = StreamsCopartitionGroup {
        source_topics: vec![0],
        repartition_source_topics: vec![0],
        ..Default::default()
    };
    let reader = StreamsSubtopology {
        repartition_source_topics: topic("r"),
        copartition_groups: vec![join],
        ..counting()
    };
    let writer = StreamsSubtopology {
        subtopology_id: "1".into(),
        source_topics: vec!["u".into()],
        repartition_sink_topics: vec!["r".into()],
        ..Default::default()
    };
    let mut thread = Thread::new("a", vec![writer, reader]);
    assert_eq!(
        thread.beat(&mut stage).response.status.unwrap()[0].status_code,
        StreamsStatus::MISSING_SOURCE_TOPICS
    );
    stage.environment.image = Arc::new(image("t:2,u:3"));
    let missing = thread.beat(&mut stage).missing;
    assert_eq!(
        missing.iter().map(|it| (&*it.name, it.num_partitions)).collect::<Vec<_>>(),
        [("log", 2), ("r", 2)]
    );
    stage.environment.image = Arc::new(image("t:2,u:3,log:2,r:2"));
    assert_eq!(settle(&mut stage, &mut [thread]), "01012//");
    assert_eq!(
        Thread::new("b", vec![counting()]).beat(&mut stage).response.error_code,
        ErrorCode::StreamsInvalidTopologyEpoch
    );
}
