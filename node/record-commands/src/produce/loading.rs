//! `produce --from-json`: fits the records of a dump to their new topic, and warns where they will not read as they did.

use super::ProduceArgs;
use super::dump::{Dumped, DumpedPart};
use bytes::Bytes;
use highwater_client::ConsumedRecord;
use highwater_command_support::output::{count, note};
use highwater_core::client::producer::{Lane, NewRecord};
use highwater_core::config::ConfigMap;
use highwater_core::ids::{Offset, PartitionIndex};
use highwater_core::sorted::SortedSet;
use highwater_core::time::Timestamp;
use highwater_operations::CliError;
use highwater_records::codec::{CodecOptions, DataFormat, Decoder, Encoder, Encoders, RecordPart};
use highwater_records::reader::TransactionState;
use highwater_records::record::framed;
use highwater_registry_client::SchemaResolver;
use highwater_schema::frame::SchemaId;
use serde_json::Value;
use std::sync::Arc;

/// The maximum number of missing schemas to report.
const SCHEMAS_MAX: usize = 10;

pub(super) struct Loading<'a> {
    args: &'a ProduceArgs,
    partitions: usize,
    /// Retention deletes records before this time. `None` if it deletes none, or after the warning was printed.
    expired_before: Option<Timestamp>,
    resolver: Arc<SchemaResolver>,
    /// The schemas with which the registry could not decode a record.
    missing: SortedSet<(RecordPart, SchemaId)>,
}

impl<'a> Loading<'a> {
    /// For a topic with this number of partitions and these settings.
    pub(super) fn new(
        args: &'a ProduceArgs,
        partitions: usize,
        settings: &ConfigMap,
        resolver: Arc<SchemaResolver>,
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
        Self { args, partitions, expired_before, resolver, missing: SortedSet::new() }
    }

    /// Returns the encoded record of a line with its partition, or `None` if its transaction was aborted.
    pub(super) async fn record(
        &mut self,
        line: &[u8],
        encoders: &Encoders,
    ) -> Result<Option<(NewRecord, Option<i32>)>, CliError> {
        let Dumped { mut record, partition, transaction, key, value } = Dumped::parse(line)?;
        match transaction {
            None => {}
            Some(TransactionState::Aborted) => return Ok(None),
            Some(TransactionState::Open | TransactionState::Unknown) => {
                return Err(CliError::new(
                    "its transaction was not known to be committed at the time of the dump\n  \
                     dump with --isolation-level read_committed, or remove the field \"transaction\" to send it anyway",
                ));
            }
        }
        let partition = self.partition(partition)?;
        self.encode(&mut record, RecordPart::Key, &key, encoders).await?;
        self.encode(&mut record, RecordPart::Value, &value, encoders).await?;
        if self.expired_before.take_if(|before| (0..before.0).contains(&record.timestamp.0)).is_some() {
            note(format!(
                "some records are older than retention.ms of {0}, so they may be deleted within minutes\n  \
                 `highwater topic alter {0} --config retention.ms=-1` keeps them",
                self.args.topic
            ));
        }
        record.headers.extend_from_slice(&self.args.headers);
        Ok(Some((record, partition)))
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

    /// Encodes a part as the flags request. Without such a flag, checks that its bytes agree with its dumped JSON.
    async fn encode(
        &mut self,
        record: &mut NewRecord,
        part: RecordPart,
        dumped: &DumpedPart<'_>,
        encoders: &Encoders,
    ) -> Result<(), CliError> {
        let Some(json) = dumped.json else {
            let bytes = bytes_mut(record, part);
            *bytes = bytes
                .take()
                .map(|text| encoders.encode_part(part, text))
                .transpose()
                .map_err(CliError::new)?;
            return Ok(());
        };
        let dialect = dumped.schema.avro_json.unwrap_or(encoders.options.avro_json);
        let original = self.as_consumed(record);
        let own_encoder = self.own_encoder(&original, part, dumped).await?;
        let encoded = if let Some(encoder) = own_encoder.as_ref().or(encoders.schema(part)) {
            check_type(encoder, part, dumped)?;
            encoder.encode(part, json.as_bytes(), dialect, dumped.schema.message.as_deref())
        } else {
            match encoders.options.format(part) {
                DataFormat::Auto => return self.check_unedited(&original, part, dumped, json).await,
                DataFormat::Raw => return Ok(()),
                _ => encoders.encode_part(part, Bytes::copy_from_slice(json.as_bytes())),
            }
        };
        *bytes_mut(record, part) = Some(encoded.map_err(CliError::new)?);
        // The header names the schema of the old bytes.
        record.headers.retain(|header| header.key != part.header_name().as_bytes());
        Ok(())
    }

    /// Returns the record as a reader of the target topic would receive it.
    fn as_consumed(&self, record: &NewRecord) -> ConsumedRecord {
        let NewRecord { timestamp, key, value, headers } = record.clone();
        let lane = Lane { topic: self.args.topic.as_str().into(), partition: PartitionIndex(0) };
        ConsumedRecord { lane, offset: Offset::ZERO, timestamp, key, value, headers }
    }

    /// With `--keep-schemas`, returns the encoder for the schema that the part's dumped bytes name.
    async fn own_encoder(
        &self,
        record: &ConsumedRecord,
        part: RecordPart,
        dumped: &DumpedPart<'_>,
    ) -> Result<Option<Encoder>, CliError> {
        if !self.args.schemas.keep_schemas || dumped.format != DataFormat::Auto {
            return Ok(None);
        }
        let Some((id, _)) = framed(record, part) else { return Ok(None) };
        let resolved =
            self.resolver.resolve(id, part, record.lane.topic.clone()).await.map_err(|reason| {
                CliError::new(format!("{reason}\n  `highwater schema import` copies schemas with their ids"))
            })?;
        let encoder = Encoder::from_resolved(id, resolved);
        if !self.args.schemas.skip_rules {
            encoder.check_rules()?;
        }
        Ok(Some(encoder))
    }

    /// Rejects bytes that do not decode to the dumped `json`. Either the user has edited it, or the id means another
    /// schema in this registry.
    async fn check_unedited(
        &mut self,
        record: &ConsumedRecord,
        part: RecordPart,
        dumped: &DumpedPart<'_>,
        json: &str,
    ) -> Result<(), CliError> {
        let format = dumped.format;
        let avro_json = dumped.schema.avro_json.unwrap_or_default();
        let options = CodecOptions { key_format: format, value_format: format, avro_json };
        let Some(decoded) = Decoder::new(self.resolver.clone(), options).decode_part(record, part).await
        else {
            return Ok(());
        };
        if decoded.json.as_ref().is_ok_and(|actual| is_same_text(actual, json)) {
            return Ok(());
        }
        let name = part.name();
        let flag = if part == RecordPart::Key { "--key-schema" } else { "--schema" };
        let cause_and_flag = match decoded.schema.map(|schema| schema.id) {
            None => format!("it was edited\n  --{name}-format {format}"),
            Some(id) if decoded.json.is_ok() => {
                format!(
                    "it was edited, or schema {id} is another one in this registry\n  --keep-schemas or {flag} SUBJECT"
                )
            }
            Some(id) => {
                if self.missing.len() < SCHEMAS_MAX && self.missing.insert((part, id)) {
                    note(format!(
                        "{name}s with schema {id} are sent as their bytes were, and this cluster's registry cannot decode them\n  \
                         `highwater schema import` copies schemas with their ids; {flag} SUBJECT encodes {name}_decoded instead"
                    ));
                }
                return Ok(());
            }
        };
        Err(CliError::new(format!(
            "{name}_decoded differs from the bytes of the {name}: {cause_and_flag} encodes {name}_decoded; \
             after `jq -c 'del(.{name}_decoded)'` the bytes are sent"
        )))
    }
}

/// Rejects an encoder of another type than the dumped one. Two event types can have the same fields.
fn check_type(encoder: &Encoder, part: RecordPart, dumped: &DumpedPart<'_>) -> Result<(), CliError> {
    let Some(type_name) = dumped.schema.name.as_ref().filter(|name| encoder.changes_type(name)) else {
        return Ok(());
    };
    let part = part.name();
    Err(CliError::new(format!(
        "its {part} has the type {type_name}, and {} has another\n  \
         --keep-schemas encodes each record in its own schema; after `jq -c 'del(.{part}_schema.name)'` it is converted",
        encoder.name
    )))
}

fn is_same_text(actual: &str, dumped: &str) -> bool {
    let parsed = |json: &str| serde_json::from_str::<Value>(json).ok();
    actual == dumped
        || parsed(actual).zip(parsed(dumped)).is_some_and(|(actual, dumped)| is_same(&actual, &dumped))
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

const fn bytes_mut(record: &mut NewRecord, part: RecordPart) -> &mut Option<Bytes> {
    match part {
        RecordPart::Key => &mut record.key,
        RecordPart::Value => &mut record.value,
    }
}
