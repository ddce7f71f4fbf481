//! Checks a mirror that falls behind (O85): it stops if it may have missed tombstones, keeps its records with
//! `--keep-longer` when the source deletes all of its own, and catches up although the source throttles it.

use super::super::history::ClusterSide::{Source, Target};
use super::super::policies::quota_request;
use super::session::OperatorSession;
use super::{Checked, RetryDeadline, check_equal};
use highwater_core::ids::Offset;
use highwater_core::metadata::QuotaEntity;
use highwater_mirror::status::{CopyState, MirrorStop};
use std::time::Duration;
use tokio::time::sleep;

const COMPACTED: &str = "lag-compacted";
const EMPTIED: &str = "lag-emptied";
const THROTTLED: &str = "lag-throttled";

const TOMBSTONE_RETENTION: Duration = Duration::from_millis(500);

pub(super) async fn run(session: &mut OperatorSession) -> Checked {
    session.select_mirror("lag");
    session.mirror.has_local_retention = true;
    outlast_tombstones(session).await?;
    keep_records_of_emptied_source(session).await?;
    copy_under_quota(session).await
}

async fn outlast_tombstones(session: &mut OperatorSession) -> Checked {
    let retention_ms = TOMBSTONE_RETENTION.as_millis().to_string();
    let settings = [
        ("cleanup.policy", "compact"),
        ("segment.bytes", "1024"),
        ("min.cleanable.dirty.ratio", "0.01"),
        ("delete.retention.ms", &retention_ms),
    ];
    session.create_topic(Source, COMPACTED, 1, &settings).await?;
    session.write((COMPACTED, 0), 1).await?;
    session.define().await?;
    session.await_copy(COMPACTED).await?;
    session.pause().await?;
    // Each batch fills a segment, and all records have the same key.
    for _ in 0..4 {
        session.write((COMPACTED, 0), 20).await?;
    }
    sleep(2 * TOMBSTONE_RETENTION).await;
    let deadline = RetryDeadline::start();
    while session.read(Source, COMPACTED).await?.contains_key(&1) {
        deadline.back_off("the source does not compact".to_owned()).await?;
    }
    session.resume().await?;
    let outdated = CopyState::Stopped(MirrorStop::Outdated(Offset(1)));
    let report =
        session.await_reports(COMPACTED, &|report| report.state == outdated || report.end.0 > 1).await?;
    check_equal("the state of the copy", report.state, outdated)?;

    session.command_with_note(session.resume_command(), "may keep keys that the source has deleted").await?;
    session.await_caught_up(COMPACTED).await?;
    let copied = session.read(Target, COMPACTED).await?;
    check_equal(
        "the last record",
        copied.last_key_value(),
        session.logs[&(COMPACTED, 0)].records.last_key_value(),
    )?;
    // The oracles of a restart do not expect this topic to be compacted.
    session.delete_topic(Source, COMPACTED).await?;
    session.delete_topic(Target, COMPACTED).await
}

async fn keep_records_of_emptied_source(session: &mut OperatorSession) -> Checked {
    session.create_topic(Source, EMPTIED, 1, &[]).await?;
    session.write((EMPTIED, 0), 3).await?;
    session.verify().await?;
    session.await_copy(EMPTIED).await?;
    session.pause().await?;
    session.write((EMPTIED, 0), 4).await?;
    session.delete_records((EMPTIED, 0)).await?;
    session.logs.entry((EMPTIED, 0)).or_default().records.split_off(&3);
    session.resume().await?;
    check_equal("the missed offsets", session.await_copy(EMPTIED).await?.missed, 4)?;
    session.promote(&[EMPTIED]).await
}

async fn copy_under_quota(session: &mut OperatorSession) -> Checked {
    let mirror_client = QuotaEntity(vec![("client-id".to_owned(), Some("highwater-mirror".to_owned()))]);
    let quota = |rate| quota_request(&mirror_client, "consumer_byte_rate", rate);
    session.create_topic(Source, THROTTLED, 1, &[("segment.bytes", "100000")]).await?;
    session.alter_quota(Source, quota(Some(2000.0))).await?;
    // These 25 kB exceed what the quota allows in one window.
    for _ in 0..8 {
        session.write((THROTTLED, 0), 100).await?;
    }
    session.define().await?;
    session.await_copy(THROTTLED).await?;
    session.write((THROTTLED, 0), 5).await?;
    session.await_copy(THROTTLED).await?;
    session.alter_quota(Source, quota(None)).await
}
