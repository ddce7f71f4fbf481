//! An operator that enables and disables tiering, stops and resumes uploads, and deletes old records through
//! retention and DeleteRecords (KIP-405, KIP-950). It also runs `highwater backup` while faults are injected.

use super::backup_commands::try_command;
use super::{ARCHIVE, LATE_READ_TOPICS};
use crate::whole::client::{RequestTarget, SimClient, TopicInfo};
use crate::whole::store::{TopicSettings, random_tiering_settings};
use crate::whole::workload::admin::{self, TOPIC_RESOURCE};
use crate::whole::workload::reading::{LATEST, list_offset};
use highwater_core::ids::{PartitionIndex, TopicId, TopicPartition};
use highwater_protocol::messages as wire;
use highwater_tier::control::{BackupControlReply, BackupControlRequest, BackupRequest};

/// How often the operator asks for the result of a backup before it gives up.
const BACKUP_POLLS_MAX: usize = 5;

const COMPACTED: [&str; 2] = [crate::whole::workload::COMPACTED_TOPIC, crate::shared::transactions::RECEIPTS];

const STOP_UPLOADS: [(&str, &str); 3] =
    [("remote.log.copy.disable", "true"), ("local.retention.bytes", "-2"), ("local.retention.ms", "-2")];

const DISABLE_TIERING: [(&str, &str); 2] =
    [("remote.storage.enable", "false"), ("remote.log.delete.on.disable", "true")];

/// Retention, upload lag and segment configs, one of which is set at a time. They apply only to `ARCHIVE`, the
/// topic that may lose old records.
const ARCHIVE_SETTINGS: [(&str, &str); 7] = [
    ("retention.bytes", "6000"),
    ("retention.bytes", "-1"),
    ("retention.ms", "2500"),
    ("retention.ms", "604800000"),
    ("remote.copy.lag.ms", "300"),
    ("remote.copy.lag.ms", "0"),
    ("segment.bytes", "1024"),
];

/// Repeatedly changes the tiering configs of a random topic or deletes old records of `archive`, until fault
/// injection ends or the run stops.
pub(super) async fn run(mut client: SimClient, archive: TopicInfo) {
    while !client.world.is_stopping() && !client.world.have_faults_ended() {
        apply_random_change(&mut client, &archive).await;
        if client.rng.happens(200) {
            back_up_and_check_status(&mut client, &archive).await;
        }
        client.sleep_between(100, 800).await;
    }
}

async fn apply_random_change(client: &mut SimClient, archive: &TopicInfo) -> Option<()> {
    let random_topic = *client.rng.pick(&[&LATE_READ_TOPICS[..], &COMPACTED].concat());
    let (topic, settings): (&str, TopicSettings) = match client.rng.below(10) {
        0 => return delete_records(client, archive).await,
        1 => (ARCHIVE, DISABLE_TIERING.into()),
        2 => (ARCHIVE, vec![*client.rng.pick(&ARCHIVE_SETTINGS)]),
        3 => (random_topic, STOP_UPLOADS.into()),
        4 if COMPACTED.contains(&random_topic) => (random_topic, DISABLE_TIERING.into()),
        4 | 5 => (ARCHIVE, random_tiering_settings(&mut client.rng)),
        _ => (random_topic, random_tiering_settings(&mut client.rng)),
    };
    let code = admin::configure(client, (TOPIC_RESOURCE, topic), &settings).await?;
    client.check_success(code)
}

/// Requests a backup, and then checks that `backup status` describes `topic` as the backup that it names does (O88).
async fn back_up_and_check_status(client: &mut SimClient, topic: &TopicInfo) -> Option<()> {
    let request =
        BackupControlRequest::BackUp(BackupRequest { id: client.rng.next_u64(), ..Default::default() });
    for _ in 0..BACKUP_POLLS_MAX {
        let BackupControlReply::InProgress(_) = try_command(client, &request).await? else { break };
        client.back_off().await;
    }
    let BackupControlReply::Status(status) = try_command(client, &BackupControlRequest::Status).await? else {
        return None;
    };
    let backup = client.world.store()?.bucket().backup(*status.backups.last()?)?;
    let reported = &status.topics.iter().find(|status| status.name == topic.name)?.backup_ends;
    let saved = (0..reported.len() as i32).map(|index| {
        let partition = TopicPartition { topic_id: TopicId(topic.id.0), partition: PartitionIndex(index) };
        backup.image.pointer(partition).map(|pointer| (pointer.end, pointer.uploaded_at))
    });
    if !saved.eq(reported.iter().copied()) {
        let description = format_args!("{} does not have {reported:?} of {}", backup.name, topic.name);
        client.world.history().report_violation("O88", description);
    }
    Some(())
}

/// Deletes the records before a random offset, which may be only in the object store, not uploaded yet, or the
/// end of the log.
async fn delete_records(client: &mut SimClient, topic: &TopicInfo) -> Option<()> {
    let partition_index = client.rng.below(topic.partitions as u64) as i32;
    let end = list_offset(client, topic, partition_index, LATEST).await?.offset;
    let distance = *client.rng.pick(&[1, 20, 200]);
    let offset = (end - client.rng.below(distance) as i64).max(0);
    let partitions = vec![wire::DeleteRecordsPartition { partition_index, offset }];
    let topics = vec![wire::DeleteRecordsTopic { name: topic.name.clone(), partitions }];
    let (key, request) =
        (topic.key(partition_index), wire::DeleteRecordsRequest { topics, timeout_ms: 2000 });
    let result = client.send(RequestTarget::Leader(key), &request).await?.topics.pop()?.partitions.pop()?;
    client.record(format_args!("deletes before offset {offset} of {ARCHIVE}: {result:?}"));
    client.check_success(result.error_code)?;
    let mut history = client.world.history();
    let partition_history = history.partition(key);
    partition_history.removed_before = partition_history.removed_before.max(offset);
    Some(())
}
