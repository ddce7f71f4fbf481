//! Checks that a mirror reports every record that the source deleted before it was copied, and that it drops
//! copied records only on request when the source recreates or deletes the topic (O85).

use super::super::NODES;
use super::super::faults::set_link_disconnected;
use super::super::history::ClusterSide::{Source, Target};
use super::session::OperatorSession;
use super::{Checked, NodeAction, check_equal};
use highwater_core::config::ConfigMap;
use highwater_core::ids::{Offset, TopicPartition};
use highwater_core::metadata::MirrorPhase;
use highwater_mirror::finding::FindingVerdict::{Differs, Note, Pending, Unknown};
use highwater_mirror::message::{MirrorControlRequest, encode_client_settings};
use highwater_mirror::status::{CopyState, MirrorStop};

const TOPIC: &str = "gap-a";
/// A group that consumes in the target.
const MOVED_GROUP: &str = "gap-moved";
/// A group whose offsets the mirror copies.
const FOLLOWING_GROUP: &str = "gap-following";

const MISSED_NOTE: &str = "gap-a: the source deleted records before they were copied.";
const RECREATED_FINDING: &str = "gap-a: deleted and created again at the source.";

pub(super) async fn run(session: &mut OperatorSession) -> Checked {
    session.create_topic(Source, TOPIC, 2, &[]).await?;
    session.write((TOPIC, 0), 5).await?;
    session.select_mirror("gap");
    // The last step waits for a request to time out.
    let client_settings = ConfigMap::from_iter([("request.timeout.ms".to_owned(), "2000".to_owned())]);
    session.mirror.client = encode_client_settings(&client_settings);
    session.define().await?;
    session.await_copy(TOPIC).await?;
    count_missed_records(session).await?;
    replace_recreated_topic(session).await?;
    replace_topic_with_fewer_partitions(session).await?;
    fail_over_deleted_topic(session).await
}

/// Has the source write and delete `count` records while the mirror is paused, and checks the total number of
/// missed offsets.
async fn miss_records(session: &mut OperatorSession, count: usize, total: i64) -> Checked {
    session.pause().await?;
    session.write((TOPIC, 0), count).await?;
    session.delete_records((TOPIC, 0)).await?;
    session.logs.entry((TOPIC, 0)).or_default().records.clear();
    session.resume().await?;
    session.await_copy(TOPIC).await?;
    session.verify().await?;
    let report = session.await_copy(TOPIC).await?;
    check_equal("the missed offsets", report.missed, total)?;
    check_equal(
        "the last missed range",
        report.last_missed,
        Some((report.end.plus(-(count as i64)), report.end)),
    )
}

async fn count_missed_records(session: &mut OperatorSession) -> Checked {
    session.findings.expect(Note, MISSED_NOTE);
    miss_records(session, 5, 5).await?;
    miss_records(session, 3, 8).await?;
    session
        .command_with_note(MirrorControlRequest::AcceptMissed(session.scope(&[])), "has missed 8 offsets")
        .await?;
    session.findings.resolve_all();
    check_equal("the topics with gaps", session.verify().await?.details.topics_with_gaps, [TOPIC])?;
    session.findings.expect(Note, MISSED_NOTE);
    miss_records(session, 2, 2).await
}

fn truncate_command(session: &OperatorSession) -> MirrorControlRequest {
    MirrorControlRequest::Resume { scope: session.scope(&[]), truncate: true }
}

async fn await_stop(session: &mut OperatorSession, stop: MirrorStop) -> Checked {
    session.await_reports(TOPIC, &|report| report.state == CopyState::Stopped(stop.clone())).await.map(drop)
}

/// Recreates the source's topic with `partitions`. Its first partition gets `count` records.
async fn recreate(session: &mut OperatorSession, partitions: i32, count: usize) -> Checked {
    session.delete_topic(Source, TOPIC).await?;
    session.create_topic(Source, TOPIC, partitions, &[]).await?;
    session.logs.clear();
    session.write((TOPIC, 0), count).await?;
    await_stop(session, MirrorStop::Recreated).await
}

/// Replaces the copy while a follower is offline. The follower's log is empty and starts at offset 15, which lies
/// within the new copy, so no leader epoch shows that it lacks the records before.
async fn replace_recreated_topic(session: &mut OperatorSession) -> Checked {
    session.commit(Target, MOVED_GROUP, (TOPIC, 0), 15).await?;
    let partition = session.await_caught_up(TOPIC).await?.partition;
    session.commit(Source, FOLLOWING_GROUP, (TOPIC, 0), 15).await?;
    session.verify().await?;
    if session.can_stop_node {
        let leader = session.image(Target).await.partition(partition).and_then(|state| state.leader);
        session.act(NodeAction::Stop(leader.map_or(1, |leader| leader.0 % NODES as i32 + 1))).await;
    }
    recreate(session, 2, 15).await?;
    session.write((TOPIC, 0), 5).await?;
    session.findings.expect(Differs, RECREATED_FINDING);
    session.findings.expect(Pending, format!("{FOLLOWING_GROUP} ... The partition is not being copied"));
    session.verify().await?;
    session.expect_refusal(session.promote_command(&[]), "Nothing is promoted. ... created again").await?;

    let note = format!("gap-a is copied anew ... would skip new ones: {MOVED_GROUP} in {TOPIC}.");
    session.command_with_note(truncate_command(session), &note).await?;
    // A failover may follow at once, so the copied offset must not wait for the next sync round.
    let copied_offset = session.fetch_offsets(FOLLOWING_GROUP, TOPIC).await?[0];
    check_equal("whether a copied offset skips new records", copied_offset > 0, false)?;
    check_equal("the missed offsets of the new topic", session.await_copy(TOPIC).await?.missed, 0)?;
    session.act(NodeAction::Heal).await;
    check_replicas_span(session, partition, 20)?;

    // Only a reset of the group's offsets ends the warning.
    session.findings.resolve_all();
    session
        .findings
        .expect(Differs, format!("{MOVED_GROUP} ... has read records here that were dropped since"));
    session.verify().await?;
    session.commit(Target, MOVED_GROUP, (TOPIC, 0), 16).await?;
    session.verify().await?;
    session.commit(Target, MOVED_GROUP, (TOPIC, 0), 0).await?;
    session.findings.resolve_all();
    session.verify().await.map(drop)
}

/// Checks that each of the target's replicas, all of which are in sync, has the offsets from 0 to `end`.
fn check_replicas_span(session: &OperatorSession, partition: TopicPartition, end: i64) -> Checked {
    let nodes = session.migration.world(Target).history().nodes.clone();
    for (id, node) in nodes.iter() {
        let replica = node.upgrade().and_then(|node| node.partition_table().get(partition));
        let range =
            replica.and_then(|it| it.inspect(|replica, _| replica.log_start()..replica.log_end()).ok());
        check_equal(&format!("the offsets on node {id}"), range, Some(Offset::ZERO..Offset(end)))?;
    }
    Ok(())
}

async fn replace_topic_with_fewer_partitions(session: &mut OperatorSession) -> Checked {
    recreate(session, 1, 4).await?;
    session
        .command_with_note(truncate_command(session), "gap-a has fewer partitions at the source now")
        .await?;
    session.verify().await?;
    check_equal("the partitions", session.topic(Target, TOPIC).await?.partitions, 1)?;
    session.await_copy(TOPIC).await.map(drop)
}

/// The copy of a deleted topic keeps its records and its groups' offsets, and can fail over without the source.
async fn fail_over_deleted_topic(session: &mut OperatorSession) -> Checked {
    session.commit(Source, FOLLOWING_GROUP, (TOPIC, 0), 3).await?;
    session.verify().await?;
    session.delete_topic(Source, TOPIC).await?;
    await_stop(session, MirrorStop::Deleted).await?;
    session.command_with_note(truncate_command(session), "No partition has records to drop").await?;
    await_stop(session, MirrorStop::Deleted).await?;
    session.findings.tolerate("The source has no topic gap-a");
    session.findings.expect(Differs, "gap-a: the source no longer has it.");
    session.findings.expect(Pending, format!("{FOLLOWING_GROUP} ... The partition is not being copied"));
    let findings = session.verify().await?.findings();
    session.findings.resolve("no longer has it");
    session.findings.expect(Note, "gap-a: the source no longer has it. [");
    session.findings.check(&Vec::from_iter(findings.into_iter().map(|finding| finding.after_failover())))?;

    let all_nodes = Vec::from_iter(0..NODES);
    set_link_disconnected(&session.migration, &all_nodes, true);
    let verdicts = Vec::from_iter(session.compare().await?.findings().iter().map(|finding| finding.verdict));
    check_equal("the first verdict without a source", verdicts.first(), Some(&Unknown))?;
    session.command(MirrorControlRequest::Failover(session.scope(&[]))).await?;
    set_link_disconnected(&session.migration, &all_nodes, false);
    let phases = Vec::from_iter(session.status().await?.topics.into_iter().map(|topic| topic.phase));
    check_equal("the phase", phases, [MirrorPhase::FailedOver(vec![Some(Offset(4))])])?;
    session.check_records(TOPIC).await?;
    session.check_offsets(FOLLOWING_GROUP, TOPIC, &[3]).await?;
    session.expect_refusal(session.promote_command(&[TOPIC]), "takes writes since a failover").await
}
