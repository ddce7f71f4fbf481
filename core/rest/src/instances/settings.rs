//! Parses the settings with which a client creates a consumer instance.

use super::fields::JsonFields;
use crate::formats::RenderMode;
use crate::{EmbeddedFormat, QueryParameters, RestApiError, RestErrorCode};
use highwater_core::replica::Isolation;
use std::time::Duration;

const NAME_BYTES_MAX: usize = 1024;
/// The shortest idle timeout that a client can choose. It catches values that were meant as seconds.
const IDLE_MS_MIN: i64 = 1000;
const POLL_WAIT_DEFAULT: Duration = Duration::from_secs(1);

const NAME: &str = "name";
const ID: &str = "id";
const FORMAT: &str = "format";
const KEY_FORMAT: &str = "key.format";
const VALUE_FORMAT: &str = "value.format";
const AVRO_JSON: &str = "avro.json";
const RESET: &str = "auto.offset.reset";
const AUTO_COMMIT: &str = "auto.commit.enable";
const BYTES_MIN: &str = "fetch.min.bytes";
const POLL_WAIT: &str = "consumer.request.timeout.ms";
const RECORDS_MAX: &str = "max.poll.records";
const ISOLATION: &str = "isolation.level";
const IDLE_MAX: &str = "max.poll.interval.ms";

/// The `auto.offset.reset` policy: where an instance starts if the committed offset is missing or out of range.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OffsetReset {
    /// Start at the first record of the partition.
    Earliest,
    /// Start after the last record of the partition. A partition that was created after the subscription starts
    /// at its first record instead, because all its records are new.
    Latest,
    /// Do not reset: polls fail until the client seeks to a position.
    None,
}

/// The settings that a client chooses for a consumer instance.
#[derive(Debug)]
pub struct InstanceSettings {
    /// The instance name, if the client chose one.
    pub name: Option<String>,
    /// The media type of polls, and the default format of their keys and values.
    pub format: EmbeddedFormat,
    /// `format`, as overridden by `key.format`, `value.format` and `avro.json`.
    pub render_mode: RenderMode,
    /// `auto.offset.reset`: where to start if the committed offset is missing or out of range.
    pub reset: OffsetReset,
    /// `auto.commit.enable`: whether the instance commits offsets automatically. An automatic commit covers a
    /// poll's records only after the client has polled again, which shows that it has processed them.
    pub auto_commit: bool,
    /// `fetch.min.bytes`: the number of key and value bytes that a poll waits for, until its timeout.
    pub poll_bytes_min: usize,
    /// `consumer.request.timeout.ms`: how long a poll waits for records by default.
    pub poll_wait: Duration,
    /// `max.poll.records`: the maximum number of records that one poll returns.
    pub poll_records_max: usize,
    /// `isolation.level`: whether polls return records of open and aborted transactions.
    pub isolation: Isolation,
    /// `max.poll.interval.ms`: the time without a request after which the instance ends.
    pub idle_max: Duration,
}

impl InstanceSettings {
    /// Refuses a numbered poll if the instance could skip records, because such a poll promises at-least-once
    /// delivery. With `latest`, an instance skips each partition whose committed offset is missing or deleted.
    pub fn check_numbered_poll(&self, query: &QueryParameters) -> Result<(), RestApiError> {
        if self.reset != OffsetReset::Latest || query.number("poll")?.is_none() {
            return Ok(());
        }
        let message = format!(
            "Numbered polls deliver each record at least once, but with {RESET}=latest this instance can skip \
             records. Create it with earliest or none. To skip the existing records once, run \
             `highwater group reset-offsets --to-latest` before the group's workers start."
        );
        Err(RestApiError::new(RestErrorCode::BadRequest, message))
    }

    /// Parses the body of `POST /consumers/GROUP`, which may be empty. `node_idle_max` is both the default and the
    /// maximum of the idle timeout.
    pub fn parse(body: &[u8], node_idle_max: Duration) -> Result<Self, RestApiError> {
        let mut fields = JsonFields::parse(body, RestErrorCode::InvalidConsumerConfig)?
            .alias("enable.auto.commit", AUTO_COMMIT)?
            .alias("responseMinBytes", BYTES_MIN)?
            .alias("requestWaitMs", POLL_WAIT)?
            .deny_unknown(&[
                NAME,
                ID,
                FORMAT,
                KEY_FORMAT,
                VALUE_FORMAT,
                AVRO_JSON,
                RESET,
                AUTO_COMMIT,
                BYTES_MIN,
                POLL_WAIT,
                RECORDS_MAX,
                ISOLATION,
                IDLE_MAX,
            ])?;
        let name = fields.text(NAME)?.or(fields.text(ID)?).filter(|name| !name.is_empty());
        if let Some(name) = &name {
            check_name("an instance", name)?;
        }
        let format = fields
            .keyword(FORMAT)?
            .map_or(Some(EmbeddedFormat::Binary), |name| EmbeddedFormat::from_name(&name));
        let format =
            format.ok_or_else(|| fields.invalid(FORMAT, "binary, json, avro, jsonschema or protobuf"))?;
        let render_mode = RenderMode::from(format).with_options(
            [KEY_FORMAT, VALUE_FORMAT, AVRO_JSON],
            RestErrorCode::InvalidConsumerConfig,
            |name| fields.keyword(name),
        )?;
        let reset = match fields.keyword(RESET)?.as_deref() {
            None | Some("latest" | "largest") => OffsetReset::Latest,
            Some("earliest" | "smallest") => OffsetReset::Earliest,
            Some("none") => OffsetReset::None,
            Some(_) => return Err(fields.invalid(RESET, "earliest, latest or none")),
        };
        let auto_commit = match fields.keyword(AUTO_COMMIT)?.as_deref() {
            None | Some("true") => true,
            Some("false") => false,
            Some(_) => return Err(fields.invalid(AUTO_COMMIT, "true or false")),
        };
        let isolation = match fields.keyword(ISOLATION)?.as_deref() {
            None | Some("read_committed") => Isolation::ReadCommitted,
            Some("read_uncommitted") => Isolation::ReadUncommitted,
            Some(_) => return Err(fields.invalid(ISOLATION, "read_committed or read_uncommitted")),
        };
        let idle_max = parse_idle_max(&mut fields, node_idle_max)?;
        let mut number = |name| fields.number(name, -1..=i32::MAX.into()).map(positive);
        Ok(Self {
            poll_bytes_min: number(BYTES_MIN)?.unwrap_or(0),
            poll_wait: number(POLL_WAIT)?.map_or(POLL_WAIT_DEFAULT, |ms| Duration::from_millis(ms as u64)),
            poll_records_max: number(RECORDS_MAX)?.unwrap_or(usize::MAX),
            name,
            format,
            render_mode,
            reset,
            auto_commit,
            isolation,
            idle_max,
        })
    }
}

fn parse_idle_max(fields: &mut JsonFields, node_idle_max: Duration) -> Result<Duration, RestApiError> {
    let ms_max = node_idle_max.as_millis() as i64;
    let requested = fields.number(IDLE_MAX, IDLE_MS_MIN.min(ms_max)..=ms_max)?;
    Ok(requested.map_or(node_idle_max, |ms| Duration::from_millis(ms as u64)))
}

/// Returns `number` if it is positive, and otherwise `None`. Clients of Confluent's REST Proxy send 0 or -1 to
/// request the default.
pub(super) fn positive(number: Option<i64>) -> Option<usize> {
    usize::try_from(number?).ok().filter(|number| *number > 0)
}

/// Rejects a group or instance name that cannot safely appear in a URL or a log line. `owner` describes the
/// named object in the error message, for example "a group".
pub fn check_name(owner: &str, name: &str) -> Result<(), RestApiError> {
    if name.len() > NAME_BYTES_MAX
        || matches!(name.trim(), "" | "." | "..")
        || name.contains(char::is_control)
    {
        let message = format!(
            "The name of {owner} has up to {NAME_BYTES_MAX} bytes and no control characters, and is \
             not blank, \".\" or \"..\"."
        );
        return Err(RestApiError::new(RestErrorCode::InvalidConsumerConfig, message));
    }
    Ok(())
}
