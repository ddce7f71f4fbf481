//! An operator that enables and disables tiering, stops and resumes uploads, and deletes old records through
//! retention and DeleteRecords (KIP-405, KIP-950).

use super::{ARCHIVE, READ_LATE};
use crate::whole::client::{Client, To, TopicInfo};
use crate::whole::store::{Settings, draw_tiering};
use crate::whole::workload::admin::{self, TOPIC_RESOURCE};
use crate::whole::workload::reading::{LATEST, list_offset};
use highwater_protocol::messages as wire;

const COMPACTED: [&str; 2] = [crate::whole::workload::PLACES, crate::shared::transactions::RECEIPTS];

const STOP_UPLOADS: [(&str, &str); 3] =
    [("remote.log.copy.disable", "true"), ("local.retention.bytes", "-2"), ("local.retention.ms", "-2")];

const TURN_OFF: [(&str, &str); 2] =
    [("remote.storage.enable", "false"), ("remote.log.delete.on.disable", "true")];

/// Retention, upload lag and segment configs that the operator applies only to the `ARCHIVE` topic.
const SETTINGS: [(&str, &str); 7] = [
    ("retention.bytes", "6000"),
    ("retention.bytes", "-1"),
    ("retention.ms", "2500"),
    ("retention.ms", "604800000"),
    ("remote.copy.lag.ms", "300"),
    ("remote.copy.lag.ms", "0"),
    ("segment.bytes", "1024"),
];

/// Makes random tiering changes until the faults end.
pub(super) async fn run(mut client: Client, archive: TopicInfo) {
    while !client.world.is_stopping() && !client.world.is_calm() {
        act(&mut client, &archive).await;
        client.rest(100, 800).await;
    }
}

async fn act(client: &mut Client, archive: &TopicInfo) -> Option<()> {
    let any = *client.rng.pick(&[&READ_LATE[..], &COMPACTED].concat());
    let (topic, settings): (&str, Settings) = match client.rng.below(10) {
        0 => return delete_records(client, archive).await,
        1 => (ARCHIVE, TURN_OFF.into()),
        2 => (ARCHIVE, vec![*client.rng.pick(&SETTINGS)]),
        3 => (any, STOP_UPLOADS.into()),
        4 if COMPACTED.contains(&any) => (any, TURN_OFF.into()),
        4 | 5 => (ARCHIVE, draw_tiering(&mut client.rng)),
        _ => (any, draw_tiering(&mut client.rng)),
    };
    let code = admin::configure(client, (TOPIC_RESOURCE, topic), &settings).await?;
    client.succeeded(code)
}

/// Deletes the records before a random offset, which may be only in the object store, not uploaded yet, or the
/// end of the log.
async fn delete_records(client: &mut Client, topic: &TopicInfo) -> Option<()> {
    let partition_index = client.rng.below(topic.partitions as u64) as i32;
    let end = list_offset(client, topic, partition_index, LATEST).await?.offset;
    let distance = *client.rng.pick(&[1, 20, 200]);
    let offset = (end - client.rng.below(distance) as i64).max(0);
    let partitions = vec![wire::DeleteRecordsPartition { partition_index, offset }];
    let topics = vec![wire::DeleteRecordsTopic { name: topic.name.clone(), partitions }];
    let (key, request) =
        (topic.key(partition_index), wire::DeleteRecordsRequest { topics, timeout_ms: 2000 });
    let result = client.ask(To::Leader(key), &request).await?.topics.pop()?.partitions.pop()?;
    client.note(format_args!("deletes before offset {offset} of {ARCHIVE}: {result:?}"));
    client.succeeded(result.error_code)?;
    let mut history = client.world.history();
    let known = history.partition(key);
    known.removed_before = known.removed_before.max(offset);
    Some(())
}
