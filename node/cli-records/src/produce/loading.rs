//! `produce --from-json`: fits the records of a dump to their new topic, and warns where they will not read as they did.

use super::ProduceArgs;
use super::dump::Dumped;
use bytes::Bytes;
use highwater_cli_common::output::{count, note};
use highwater_client::ConsumedRecord;
use highwater_core::client::producer::{Lane, NewRecord};
use highwater_core::config::ConfigMap;
use highwater_core::ids::{Offset, PartitionIndex};
use highwater_core::sorted::SortedSet;
use highwater_core::time::Timestamp;
use highwater_registry_client::{Decoder, Part};
use highwater_report::client::Client;
use highwater_schema::frame::{KEY_HEADER, SchemaId, VALUE_HEADER};
use std::time::Duration;

/// How long a record waits for the check of its schema.
const SCHEMA_WAIT_MAX: Duration = Duration::from_secs(5);
/// How many schemas of a dump are checked.
const SCHEMAS_MAX: usize = 100;

pub(super) struct Loading<'a> {
    args: &'a ProduceArgs,
    partitions: usize,
    /// Retention deletes older records. `None` if it deletes none, or that has been told.
    expired_before: Option<Timestamp>,
    decoder: Decoder,
    checked: SortedSet<(Part, SchemaId)>,
}

impl<'a> Loading<'a> {
    /// For a topic with so many partitions and these settings.
    pub(super) fn new(
        args: &'a ProduceArgs,
        partitions: usize,
        settings: &ConfigMap,
        cluster: &Client,
    ) -> Self {
        let setting = |name: &str| settings.get(name).map_or("", String::as_str);
        let keeps_times = setting("message.timestamp.type") != "LogAppendTime";
        if !keeps_times {
            note(format!(
                "{} replaces the timestamps: it has message.timestamp.type=LogAppendTime",
                args.topic
            ));
        }
        let deletes_by_time = keeps_times && setting("cleanup.policy").contains("delete");
        let expired_before = match setting("retention.ms").parse::<i64>() {
            Ok(ms @ 0..) if deletes_by_time => {
                Some(Timestamp(highwater_host::wall_time().0.saturating_sub(ms)))
            }
            _ => None,
        };
        let decoder = match args.schemas.registry.registry(&args.connect, cluster) {
            Ok(registry) => Decoder::new(registry, SCHEMA_WAIT_MAX),
            Err(error) => Decoder::without_registry(&error.to_string()),
        };
        Self { args, partitions, expired_before, decoder, checked: SortedSet::new() }
    }

    /// The record of a line with its partition. A part for which a flag names a schema is JSON, still to be encoded.
    pub(super) async fn record(&mut self, line: &[u8]) -> Result<(NewRecord, Option<i32>), String> {
        let Dumped { mut record, partition, key_decoded, value_decoded } = Dumped::parse(line)?;
        let partition = self.partition(partition)?;
        for (part, json, has_new_schema) in [
            (Part::Key, key_decoded, self.args.schemas.has_key_schema()),
            (Part::Value, value_decoded, self.args.schemas.has_value_schema()),
        ] {
            match json {
                Some(json) if has_new_schema => replace(&mut record, part, json),
                Some(json) => self.check_schema(&record, part, json).await,
                None => {}
            }
        }
        if self.expired_before.take_if(|before| (0..before.0).contains(&record.timestamp.0)).is_some() {
            note(format!(
                "some records are older than retention.ms of {0}, so they may be deleted within minutes\n  \
                 `highwater topic alter {0} --config retention.ms=-1` keeps them",
                self.args.topic
            ));
        }
        record.headers.extend_from_slice(&self.args.headers);
        Ok((record, partition))
    }

    fn partition(&self, dumped: Option<i32>) -> Result<Option<i32>, String> {
        if self.args.repartition || self.args.partition.is_some() {
            return Ok(self.args.partition);
        }
        let exists = |index| usize::try_from(index).is_ok_and(|index| index < self.partitions);
        match dumped {
            Some(index) if !exists(index) => Err(format!(
                "it belongs in partition {index}, and {0} has {1}\n  \
                 `highwater topic alter {0} --partitions N` adds some; --repartition chooses them anew",
                self.args.topic,
                count(self.partitions as u64, "partition", "partitions")
            )),
            _ => Ok(dumped),
        }
    }

    /// An id means something else in another registry. The first record of each schema shows whether it does.
    async fn check_schema(&mut self, record: &NewRecord, part: Part, dumped: &str) {
        let NewRecord { timestamp, key, value, headers } = record.clone();
        let lane = Lane { topic: self.args.topic.as_str().into(), partition: PartitionIndex(0) };
        let record = ConsumedRecord { lane, offset: Offset::ZERO, timestamp, key, value, headers };
        let Some((id, _)) = part.split(&record) else { return };
        if self.checked.len() >= SCHEMAS_MAX || !self.checked.insert((part, id)) {
            return;
        }
        let decoded = self.decoder.decode(&record, &record.lane.topic).await;
        let parsed = |json: &str| serde_json::from_str::<serde_json::Value>(json).ok();
        if decoded.json(part).and_then(parsed) != parsed(dumped) {
            let flag = if part == Part::Key { "--key-schema" } else { "--schema" };
            note(format!(
                "{0}s with schema {id} are sent as they were, and this cluster's registry does not read them as {0}_decoded says\n  \
                 `highwater schema import` copies schemas with their ids; {flag} SUBJECT encodes {0}_decoded instead",
                part.name()
            ));
        }
    }
}

/// Puts JSON in the place of a part, and drops the header that names its old schema.
fn replace(record: &mut NewRecord, part: Part, json: &str) {
    let (bytes, header) = match part {
        Part::Key => (&mut record.key, KEY_HEADER),
        Part::Value => (&mut record.value, VALUE_HEADER),
    };
    *bytes = Some(Bytes::copy_from_slice(json.as_bytes()));
    record.headers.retain(|it| it.key != header.as_bytes());
}
