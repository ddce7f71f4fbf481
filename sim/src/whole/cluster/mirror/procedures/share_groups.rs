//! Checks that the start offsets of a share group follow the source until it has its own progress in the target, and
//! that the mirror reports the records that such a group would receive again (O82).

use super::super::history::ClusterSide::{self, Source, Target};
use super::group_requests::{JOIN, LEAVE, MEMBER, NO_OFFSET};
use super::groups::attach_command;
use super::requests::first_error;
use super::rollback::expect_restored;
use super::session::OperatorSession;
use super::{Checked, RetryDeadline, check_equal};
use crate::whole::client::RequestTarget;
use crate::whole::workload::share_group::describe_share_offsets;
use highwater_mirror::finding::FindingVerdict::{Differs, Note};
use highwater_protocol::messages as wire;

const TOPIC: &str = "queue-a";
const GROUP: &str = "queue-workers";

/// The acknowledgement type that marks a record as processed (KIP-932).
const ACCEPT: i8 = 1;

pub(super) async fn run(session: &mut OperatorSession) -> Checked {
    set_up(session).await?;
    conflict_with_consumer_group(session).await?;
    follow_source(session).await?;
    report_redelivery(session).await?;
    keep_offsets_after_first_member(session).await
}

/// Checks that the start offsets in a deleted copy return in the next copy, and that the source's do not replace them.
pub(super) async fn roll_back(session: &mut OperatorSession) -> Checked {
    set_up(session).await?;
    set_start(session, 0, 3).await?;
    set_start(session, 1, 4).await?;
    verify(session, [3, 4]).await?;
    heartbeat(session, Target, JOIN).await?;
    heartbeat(session, Target, LEAVE).await?;
    let start = session.client(Target).rng.within(5, 20) as i64;
    set_start_in(session, Target, 0, start).await?;
    session.command(session.delete_command()).await?;
    session.define().await?;
    session.await_copy(TOPIC).await?;
    expect_restored(session, GROUP, start);
    session.verify().await?;
    verify(session, [start, 4]).await
}

async fn set_up(session: &mut OperatorSession) -> Checked {
    // A new controller does not know what changed since the previous comparison.
    session.crash_permille = 0;
    session.create_topic(Source, TOPIC, 2, &[]).await?;
    session.write((TOPIC, 0), 20).await?;
    session.write((TOPIC, 1), 20).await?;
    session.select_mirror("queue");
    session.define().await?;
    session.await_copy(TOPIC).await.map(drop)
}

/// Sets the start offset of one partition at the source.
async fn set_start(session: &mut OperatorSession, partition_index: i32, start_offset: i64) -> Checked {
    set_start_in(session, Source, partition_index, start_offset).await
}

async fn set_start_in(
    session: &mut OperatorSession,
    side: ClusterSide,
    partition_index: i32,
    start_offset: i64,
) -> Checked {
    session
        .record_step(&format!("{side:?}: {GROUP} starts at {start_offset} in partition {partition_index}"));
    let partitions = vec![wire::AlterShareGroupOffsetsRequestPartition { partition_index, start_offset }];
    let topics = vec![wire::AlterShareGroupOffsetsRequestTopic { topic_name: TOPIC.to_owned(), partitions }];
    let request = wire::AlterShareGroupOffsetsRequest { group_id: GROUP.to_owned(), topics };
    let error_of = |it: &wire::AlterShareGroupOffsetsResponse| {
        let partitions = it.responses.iter().flat_map(|topic| &topic.partitions);
        first_error([it.error_code].into_iter().chain(partitions.map(|it| it.error_code)))
    };
    session.execute(side, RequestTarget::Coordinator(GROUP), &request, error_of).await.map(drop)
}

async fn heartbeat(session: &mut OperatorSession, side: ClusterSide, member_epoch: i32) -> Checked {
    session.record_step(&format!("{side:?}: a member of {GROUP} sends the epoch {member_epoch}"));
    let request = wire::ShareGroupHeartbeatRequest {
        group_id: GROUP.to_owned(),
        member_id: MEMBER.to_owned(),
        member_epoch,
        rack_id: None,
        subscribed_topic_names: (member_epoch == JOIN).then(|| vec![TOPIC.to_owned()]),
    };
    session.execute(side, RequestTarget::Coordinator(GROUP), &request, |it| it.error_code).await.map(drop)
}

/// Compares the clusters, and checks the group's start offsets in the target.
async fn verify(session: &mut OperatorSession, expected: [i64; 2]) -> Checked {
    session.verify().await?;
    let deadline = RetryDeadline::start();
    loop {
        if let Some(partitions) = Box::pin(describe_share_offsets(session.client(Target), GROUP, TOPIC)).await
        {
            let start =
                |index| partitions.iter().find(|it| it.partition_index == index).map(|it| it.start_offset);
            return check_equal(
                "the start offsets",
                [0, 1].map(|index| start(index).unwrap_or(NO_OFFSET)),
                expected,
            );
        }
        deadline.back_off("the target does not describe the group".to_owned()).await?;
    }
}

async fn conflict_with_consumer_group(session: &mut OperatorSession) -> Checked {
    session.commit(Target, GROUP, (TOPIC, 0), 1).await?;
    set_start(session, 0, 3).await?;
    session.findings.expect(Differs, "The group queue-workers is of another type here. ... [\"queue-a\"]");
    check_equal("the moved groups", session.verify().await?.moved_groups, [GROUP])?;
    session.check_offsets(GROUP, TOPIC, &[1, NO_OFFSET]).await?;
    session.delete_group(Target, GROUP).await?;
    session.findings.resolve_all();
    // A group that has started on a topic reads its other partitions from their beginning.
    verify(session, [3, 0]).await
}

async fn follow_source(session: &mut OperatorSession) -> Checked {
    set_start(session, 1, 4).await?;
    verify(session, [3, 4]).await?;
    let topics = vec![wire::DeleteShareGroupOffsetsRequestTopic { topic_name: TOPIC.to_owned() }];
    let request = wire::DeleteShareGroupOffsetsRequest { group_id: GROUP.to_owned(), topics };
    session.execute(Source, RequestTarget::Coordinator(GROUP), &request, |it| it.error_code).await?;
    verify(session, [NO_OFFSET, NO_OFFSET]).await?;
    set_start(session, 0, 7).await?;
    set_start(session, 1, 2).await?;
    verify(session, [7, 2]).await
}

/// A member at the source acknowledges two records, but not the one at the start offset.
async fn report_redelivery(session: &mut OperatorSession) -> Checked {
    heartbeat(session, Source, JOIN).await?;
    let topic = session.topic(Source, TOPIC).await?;
    let leader = RequestTarget::Leader(topic.key(0));
    let mut fetch = wire::ShareFetchRequest {
        group_id: Some(GROUP.to_owned()),
        member_id: Some(MEMBER.to_owned()),
        max_wait_ms: 1000,
        min_bytes: 1,
        max_records: 20,
        batch_size: 20,
        topics: vec![wire::ShareFetchRequestFetchTopic {
            topic_id: topic.id,
            partitions: vec![Default::default()],
        }],
        ..Default::default()
    };
    let error_of = |it: &wire::ShareFetchResponse| {
        let partitions = it.responses.iter().flat_map(|topic| &topic.partitions);
        let codes = partitions.flat_map(|it| [it.error_code, it.acknowledge_error_code]);
        first_error([it.error_code].into_iter().chain(codes))
    };
    session.execute(Source, leader, &fetch, error_of).await?;
    fetch.share_session_epoch = LEAVE;
    fetch.topics[0].partitions[0].acknowledgement_batches = vec![wire::AcknowledgementBatch {
        first_offset: 8,
        last_offset: 9,
        acknowledge_types: vec![ACCEPT],
        ..Default::default()
    }];
    session.execute(Source, leader, &fetch, error_of).await?;
    heartbeat(session, Source, LEAVE).await?;
    session.findings.expect(Note, "The share group queue-workers would get up to 2 records of queue-a again");
    verify(session, [7, 2]).await?;
    session.findings.resolve_all();
    Ok(())
}

async fn keep_offsets_after_first_member(session: &mut OperatorSession) -> Checked {
    heartbeat(session, Target, JOIN).await?;
    heartbeat(session, Target, LEAVE).await?;
    // The member has consumed nothing, so the group follows until it has an offset of its own.
    set_start(session, 0, 8).await?;
    verify(session, [8, 2]).await?;
    set_start_in(session, Target, 0, 7).await?;
    set_start(session, 0, 15).await?;
    session.findings.expect(Differs, "is 15 at the source, and 7 here. It has worked here ... group delete");
    verify(session, [7, 2]).await?;
    session.expect_refusal(attach_command(session, GROUP), "queue-workers is a share group").await?;
    session.delete_group(Target, GROUP).await?;
    session.findings.resolve_all();
    verify(session, [15, 2]).await
}
