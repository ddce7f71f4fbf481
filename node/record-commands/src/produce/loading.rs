//! `produce --from-json`: fits the records of a dump to their new topic, and warns where they will not read as they did.

use super::ProduceArgs;
use super::dump::Dumped;
use bytes::Bytes;
use highwater_client::ConsumedRecord;
use highwater_command_support::output::{count, note};
use highwater_core::client::producer::{Lane, NewRecord};
use highwater_core::config::ConfigMap;
use highwater_core::ids::{Offset, PartitionIndex};
use highwater_core::sorted::SortedSet;
use highwater_core::time::Timestamp;
use highwater_operations::CliError;
use highwater_operations::client::Client;
use highwater_records::codec::{Decoder, Encoders, RecordPart};
use highwater_records::record::framed;
use highwater_schema::frame::{KEY_HEADER, SchemaId, VALUE_HEADER};
use serde_json::Value;
use std::time::Duration;

/// How long a record waits for the check of its schema.
const SCHEMA_WAIT_MAX: Duration = Duration::from_secs(5);
/// How many schemas that the registry lacks are named.
const SCHEMAS_MAX: usize = 10;

pub(super) struct Loading<'a> {
    args: &'a ProduceArgs,
    partitions: usize,
    /// Retention deletes older records. `None` if it deletes none, or that has been told.
    expired_before: Option<Timestamp>,
    decoder: Decoder,
    /// The schemas with which the registry could not decode a record.
    missing: SortedSet<(RecordPart, SchemaId)>,
}

impl<'a> Loading<'a> {
    /// For a topic with this number of partitions and these settings.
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
                Some(Timestamp(highwater_os::wall_time().0.saturating_sub(ms)))
            }
            _ => None,
        };
        let decoder = match args.schemas.registry.registry(&args.connect, cluster) {
            Ok(registry) => Decoder::new(registry, SCHEMA_WAIT_MAX),
            Err(error) => Decoder::without_registry(&error.to_string()),
        };
        Self { args, partitions, expired_before, decoder, missing: SortedSet::new() }
    }

    /// The record of a line with its partition. A part for which a flag names a schema is JSON, for which its encoder is prepared.
    pub(super) async fn record(
        &mut self,
        line: &[u8],
        encoders: Option<&mut Encoders>,
    ) -> Result<(NewRecord, Option<i32>), CliError> {
        let Dumped { mut record, partition, key_decoded, value_decoded, key_message, value_message } =
            Dumped::parse(line)?;
        let partition = self.partition(partition)?;
        let (key_encoder, value_encoder) =
            encoders.map_or((None, None), |it| (it.key.as_mut(), it.value.as_mut()));
        for (part, json, message, encoder) in [
            (RecordPart::Key, key_decoded, key_message, key_encoder),
            (RecordPart::Value, value_decoded, value_message, value_encoder),
        ] {
            match json {
                Some(json) if encoder.is_some() => replace(&mut record, part, json),
                Some(json) => self.check_schema(&record, part, json).await?,
                None => {}
            }
            if let Some(encoder) = encoder {
                encoder.keep_message(message);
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

    fn partition(&self, dumped: Option<i32>) -> Result<Option<i32>, CliError> {
        if self.args.repartition || self.args.partition.is_some() {
            return Ok(self.args.partition);
        }
        let exists = |index| usize::try_from(index).is_ok_and(|index| index < self.partitions);
        match dumped {
            Some(index) if !exists(index) => Err(CliError::new(format!(
                "it belongs in partition {index}, and {0} has {1}\n  \
                 `highwater topic alter {0} --partitions N` adds some; --repartition chooses them anew",
                self.args.topic,
                count(self.partitions as u64, "partition", "partitions")
            ))),
            _ => Ok(dumped),
        }
    }

    /// Refuses bytes that readers would not decode to the JSON beside them: that was edited, or the id means another schema here.
    async fn check_schema(
        &mut self,
        record: &NewRecord,
        part: RecordPart,
        dumped: &str,
    ) -> Result<(), CliError> {
        let NewRecord { timestamp, key, value, headers } = record.clone();
        let lane = Lane { topic: self.args.topic.as_str().into(), partition: PartitionIndex(0) };
        let record = ConsumedRecord { lane, offset: Offset::ZERO, timestamp, key, value, headers };
        let Some((id, _)) = framed(&record, part) else { return Ok(()) };
        let decoded = self.decoder.decode(&record, &record.lane.topic).await;
        let name = part.name();
        let flag = if part == RecordPart::Key { "--key-schema" } else { "--schema" };
        let Some(read) = decoded.json(part) else {
            if self.missing.len() < SCHEMAS_MAX && self.missing.insert((part, id)) {
                note(format!(
                    "{name}s with schema {id} are sent as their bytes were, and this cluster's registry cannot decode them\n  \
                     `highwater schema import` copies schemas with their ids; {flag} SUBJECT encodes {name}_decoded instead"
                ));
            }
            return Ok(());
        };
        let parsed = |json: &str| serde_json::from_str::<Value>(json).ok();
        if read == dumped
            || parsed(read).zip(parsed(dumped)).is_some_and(|(read, dumped)| is_same(&read, &dumped))
        {
            return Ok(());
        }
        Err(CliError::new(format!(
            "{name}_decoded differs from the bytes of the {name}: it was edited, or schema {id} is another one in this registry\n  \
             {flag} SUBJECT encodes {name}_decoded; after `jq -c 'del(.{name}_decoded)'` the bytes are sent"
        )))
    }
}

/// Whether two documents differ at most as tools rewrite them, which turn 1.0 into 1.
fn is_same(one: &Value, other: &Value) -> bool {
    match (one, other) {
        (Value::Number(one), Value::Number(other)) if one.is_f64() || other.is_f64() => {
            one.as_f64() == other.as_f64()
        }
        (Value::Array(one), Value::Array(other)) => {
            one.len() == other.len() && one.iter().zip(other).all(|(one, other)| is_same(one, other))
        }
        (Value::Object(one), Value::Object(other)) => {
            let is_in_other =
                |(name, one): (&String, &Value)| other.get(name).is_some_and(|other| is_same(one, other));
            one.len() == other.len() && one.iter().all(is_in_other)
        }
        _ => one == other,
    }
}

/// Puts JSON in the place of a part, and drops the header that names its old schema.
fn replace(record: &mut NewRecord, part: RecordPart, json: &str) {
    let (bytes, header) = match part {
        RecordPart::Key => (&mut record.key, KEY_HEADER),
        RecordPart::Value => (&mut record.value, VALUE_HEADER),
    };
    *bytes = Some(Bytes::copy_from_slice(json.as_bytes()));
    record.headers.retain(|it| it.key != header.as_bytes());
}
