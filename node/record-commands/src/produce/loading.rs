//! `produce --from-json`: fits the records of a dump to their new topic, and fails where they would not read as they did.

use super::ProduceArgs;
use super::dump::{Dumped, DumpedPart};
use super::key_order::{KeyOrderCheck, Origin};
use super::placement::PlacementCheck;
use super::rounding::{find_rounded, may_have_large_number};
use super::schemas::subject_flag;
use bytes::Bytes;
use highwater_client::ConsumedRecord;
use highwater_command_support::output::{count, note};
use highwater_core::client::producer::{Lane, NewRecord};
use highwater_core::config::ConfigMap;
use highwater_core::ids::{Offset, PartitionIndex};
use highwater_core::time::Timestamp;
use highwater_operations::CliError;
use highwater_records::codec::{CodecOptions, DataFormat, Decoded, Decoder, Encoder, Encoders, RecordPart};
use highwater_records::reader::TransactionState;
use highwater_records::record::framed;
use highwater_registry_client::SchemaResolver;
use serde_json::Value;
use std::sync::Arc;

pub(super) struct Loading<'a> {
    args: &'a ProduceArgs,
    partitions: usize,
    placement: PlacementCheck,
    key_order: KeyOrderCheck,
    /// Retention deletes records before this time. `None` if it deletes none, or the user accepts that.
    expired_before: Option<Timestamp>,
    resolver: Arc<SchemaResolver>,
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
            Ok(ms @ 0..) if deletes_by_time && !args.force => {
                Some(Timestamp(highwater_os::wall_time().0.saturating_sub(ms)))
            }
            _ => None,
        };
        Self {
            args,
            partitions,
            placement: PlacementCheck::new(partitions),
            key_order: KeyOrderCheck::default(),
            expired_before,
            resolver,
        }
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
                     either dump again with --isolation-level read_committed, and load \
                     all of that into an empty topic, without --skip\n  \
                     or correct each such line of this dump: set \"transaction\" to \"aborted\" to omit the record, or \
                     remove that field to send it",
                ));
            }
        }
        if self.ignores_dumped_partitions()
            && let Some((key, partition)) = record.key.as_deref().zip(partition)
        {
            self.key_order.observe(key, Origin { partition, timestamp: record.timestamp })?;
        }
        let partition = self.partition(partition)?;
        self.encode(&mut record, RecordPart::Key, &key, encoders).await?;
        self.encode(&mut record, RecordPart::Value, &value, encoders).await?;
        if self.expired_before.is_some_and(|before| (0..before.0).contains(&record.timestamp.0)) {
            return Err(CliError::new(format!(
                "it is older than retention.ms of {0}, so it may be deleted within minutes\n  \
                 `highwater topic alter {0} --config retention.ms=-1` keeps it; --force loads it anyway",
                self.args.topic
            )));
        }
        if let Some(dumped) = partition.filter(|_| self.args.partition.is_none()) {
            self.placement.observe(record.key.as_deref(), dumped);
        }
        record.headers.extend_from_slice(&self.args.headers);
        Ok(Some((record, partition)))
    }

    /// Fails if the records so far appear to come from a topic with fewer partitions.
    pub(super) fn check_placement(&self) -> Result<(), CliError> {
        if self.args.force { Ok(()) } else { self.placement.check(&self.args.topic) }
    }

    const fn ignores_dumped_partitions(&self) -> bool {
        self.args.repartition || self.args.partition.is_some()
    }

    fn partition(&self, dumped: Option<i32>) -> Result<Option<i32>, CliError> {
        if self.ignores_dumped_partitions() {
            return Ok(self.args.partition);
        }
        let exists = |index| usize::try_from(index).is_ok_and(|index| index < self.partitions);
        match dumped {
            Some(index) if !exists(index) => Err(CliError::new(format!(
                "it belongs in partition {index}, and {0} has {1}\n  \
                 `highwater topic alter {0} --partitions N` adds some; --repartition chooses them by key. Use that \
                 only for the whole input and an empty topic, or a key can end up in two partitions",
                self.args.topic,
                count(self.partitions as u64, "partition", "partitions")
            ))),
            _ => Ok(dumped),
        }
    }

    /// Encodes a part as the flags request. Without such a flag, checks that its bytes agree with its dumped JSON.
    async fn encode(
        &self,
        record: &mut NewRecord,
        part: RecordPart,
        dumped: &DumpedPart<'_>,
        encoders: &Encoders,
    ) -> Result<(), CliError> {
        let Some(json) = dumped.json else {
            let bytes = bytes_mut(record, part);
            *bytes =
                bytes.take().map(|stored| encode_undecoded(stored, part, dumped, encoders)).transpose()?;
            return Ok(());
        };
        let dialect = dumped.schema.avro_json.unwrap_or(encoders.options.avro_json);
        let original = self.as_consumed(record);
        let has_own_flag =
            encoders.schema(part).is_some() || encoders.options.format(part) != DataFormat::Auto;
        let own_encoder = if has_own_flag { None } else { self.own_encoder(&original, part, dumped).await? };
        let encoded = if let Some(encoder) = own_encoder.as_ref().or(encoders.schema(part)) {
            check_type(encoder, part, dumped)?;
            // Encoding an unedited key again could change its bytes, and so its identity for compaction.
            if own_encoder.is_some()
                && let Some(Decoded { json: Ok(stored), .. }) =
                    self.decoder(dumped).decode_part(&original, part).await
                && describe_difference(&stored, json).is_none()
            {
                return Ok(());
            }
            encoder.encode(part, json.as_bytes(), dialect, dumped.schema.message.as_deref())
        } else {
            match encoders.options.format(part) {
                DataFormat::Auto => return self.check_unedited(&original, part, dumped, json).await,
                DataFormat::Raw => return Ok(()),
                _ => encoders.encode_part(part, Bytes::copy_from_slice(json.as_bytes())),
            }
        };
        self.check_unrounded(&original, part, dumped, json).await?;
        *bytes_mut(record, part) = Some(encoded.map_err(CliError::new)?);
        // The header names the schema of the old bytes.
        record.headers.retain(|header| header.key != part.header_name().as_bytes());
        Ok(())
    }

    /// Rejects `json` if it has a rounded copy of an integer in the original bytes.
    async fn check_unrounded(
        &self,
        original: &ConsumedRecord,
        part: RecordPart,
        dumped: &DumpedPart<'_>,
        json: &str,
    ) -> Result<(), CliError> {
        if !may_have_large_number(json) {
            return Ok(());
        }
        let decoded = self.decoder(dumped).decode_part(original, part).await;
        let Some(Decoded { json: Ok(stored), .. }) = decoded else { return Ok(()) };
        let Some((exact, rounded)) = find_rounded(&stored, json) else { return Ok(()) };
        let name = part.name();
        let flag = subject_flag(part);
        Err(CliError::new(format!(
            "{name}_decoded has {rounded} where the original has {exact}: a tool has probably rounded it\n  \
             restore the number, or edit the dump with a tool that keeps large integers, such as Python\n  \
             if you intend the change, replace the field {name} or {name}_base64 with \"{name}\":null, and load with \
             {flag} SUBJECT or --{name}-format FORMAT"
        )))
    }

    /// Returns the record as a reader of the target topic would receive it.
    fn as_consumed(&self, record: &NewRecord) -> ConsumedRecord {
        let NewRecord { timestamp, key, value, headers } = record.clone();
        let lane = Lane { topic: self.args.topic.as_str().into(), partition: PartitionIndex(0) };
        ConsumedRecord { lane, offset: Offset::ZERO, timestamp, key, value, headers }
    }

    /// Returns a decoder with the options that the dump has used for a part.
    fn decoder(&self, dumped: &DumpedPart<'_>) -> Decoder {
        let avro_json = dumped.schema.avro_json.unwrap_or_default();
        Decoder::new(
            self.resolver.clone(),
            CodecOptions { key_format: dumped.format, value_format: dumped.format, avro_json },
        )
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
        &self,
        record: &ConsumedRecord,
        part: RecordPart,
        dumped: &DumpedPart<'_>,
        json: &str,
    ) -> Result<(), CliError> {
        let format = dumped.format;
        let Some(decoded) = self.decoder(dumped).decode_part(record, part).await else {
            return Ok(());
        };
        let difference = match decoded.json.as_deref().map(|stored| describe_difference(stored, json)) {
            Ok(None) => return Ok(()),
            Ok(Some(difference)) => difference,
            Err(error) => error.to_string(),
        };
        let name = part.name();
        let flag = subject_flag(part);
        let cause_and_flag = match decoded.schema.map(|schema| schema.id) {
            None => format!("it was edited\n  --{name}-format {format}"),
            Some(id) if decoded.json.is_ok() => {
                format!(
                    "it was edited, or schema {id} is another one in this registry\n  --keep-schemas or {flag} SUBJECT"
                )
            }
            Some(id) => {
                return Err(CliError::new(format!(
                    "its {name} has schema {id}, and this cluster's registry cannot decode it: {difference}\n  \
                     `highwater schema import` copies schemas with their ids; {flag} SUBJECT encodes {name}_decoded \
                     instead; --{name}-format raw sends the bytes as they are"
                )));
            }
        };
        Err(CliError::new(format!(
            "{name}_decoded differs from the bytes of the {name} ({difference}): \
             {cause_and_flag} encodes {name}_decoded; \
             after `jq -c 'del(.{name}_decoded)'` the bytes are sent"
        )))
    }
}

/// Returns the bytes to send for a part that the dump has not decoded. A schema encodes them as JSON. A format never
/// converts them, because the stored text `12` and the typed number 12 look the same.
fn encode_undecoded(
    stored: Bytes,
    part: RecordPart,
    dumped: &DumpedPart<'_>,
    encoders: &Encoders,
) -> Result<Bytes, CliError> {
    let format = encoders.options.format(part);
    if encoders.schema(part).is_some() {
        return encoders.encode_part(part, stored).map_err(CliError::new);
    }
    // A dump names a format without any JSON for bytes that do not fit the format.
    if dumped.format == format || format.decode(&stored) == Ok(None) {
        return Ok(stored);
    }
    let name = part.name();
    Err(CliError::new(format!(
        "it has no {name}_decoded to encode as {format}\n  add that field, or omit --{name}-format to send the stored bytes"
    )))
}

/// Rejects an encoder of another type than the dumped one. Two event types can have the same fields.
fn check_type(encoder: &Encoder, part: RecordPart, dumped: &DumpedPart<'_>) -> Result<(), CliError> {
    let Some(type_name) = dumped.schema.name.as_ref().filter(|name| encoder.changes_type(name)) else {
        return Ok(());
    };
    let part = part.name();
    Err(CliError::new(format!(
        "its {part} has the type {type_name}, and {} has another\n  \
         --keep-schemas uses each record's own schema, if this registry has the ids of the dump's; otherwise load one \
         type at a time. After `jq -c 'del(.{part}_schema.name)'` it is converted",
        encoder.name
    )))
}

fn describe_difference(stored: &str, dumped: &str) -> Option<String> {
    if stored == dumped {
        return None;
    }
    match (serde_json::from_str(stored), serde_json::from_str(dumped)) {
        (Ok(stored), Ok(dumped)) => {
            first_difference(&stored, &dumped).map(|difference| difference.trim_start().to_owned())
        }
        (Err(error), _) | (_, Err(error)) => Some(error.to_string()),
    }
}

/// Names the path and both values of the first difference, so that a user notices a number that a tool has rounded.
/// Ignores that tools rewrite 1.0 as 1.
fn first_difference(stored: &Value, dumped: &Value) -> Option<String> {
    let is_same = match (stored, dumped) {
        (Value::Number(stored), Value::Number(dumped)) if stored.is_f64() || dumped.is_f64() => {
            stored.as_f64() == dumped.as_f64()
        }
        (Value::Array(stored), Value::Array(dumped)) if stored.len() == dumped.len() => {
            return (0..stored.len()).find_map(|index| {
                Some(format!("[{index}]{}", first_difference(&stored[index], &dumped[index])?))
            });
        }
        (Value::Object(stored), Value::Object(dumped))
            if stored.len() == dumped.len() && stored.keys().all(|name| dumped.contains_key(name)) =>
        {
            return stored.iter().find_map(|(name, value)| {
                Some(format!(".{name}{}", first_difference(value, &dumped[name])?))
            });
        }
        _ => stored == dumped,
    };
    (!is_same).then(|| {
        let [stored, dumped] = [stored, dumped].map(Value::to_string);
        format!(" was {stored:.60}, and is {dumped:.60}")
    })
}

const fn bytes_mut(record: &mut NewRecord, part: RecordPart) -> &mut Option<Bytes> {
    match part {
        RecordPart::Key => &mut record.key,
        RecordPart::Value => &mut record.value,
    }
}
