//! Parses the query parameters of `GET /topics/T/events`.

use crate::formats::{PartFormat, RenderMode};
use crate::key::ExactKeys;
use crate::write::stored_json;
use crate::{QueryParameters, RestApiError, RestErrorCode};
use highwater_codec::DataFormat;
use highwater_core::client::position::LogPosition;
use highwater_core::ids::{Offset, PartitionIndex};
use highwater_core::time::Timestamp;
use highwater_schema::frame;

/// The maximum number of partitions per stream. An event id holds an offset for each partition, and must fit
/// into an HTTP header.
pub const PARTITIONS_MAX: usize = 1000;

const KEYS_MAX: usize = 100;
const KEY_BYTES_MAX: usize = 8192;

const PARAMETERS: [&str; 8] =
    ["key", "from", "partition", "format", "key_format", "value_format", "avro_json", "access_token"];

/// The query parameters that can carry the last event id, in order of precedence: the two names that
/// `EventSource` polyfills use, then Highwater's own. The polyfills come first because they append the latest
/// id on each reconnect, whereas `last_event_id` is the older id from the original URL.
const ID_PARAMETERS: [&str; 3] = ["lastEventId", "evs_last_event_id", "last_event_id"];

/// The query parameters that a stream request accepts and ignores, because polyfills and libraries add them,
/// for example to bypass caches.
const IGNORED_PARAMETERS: [&str; 5] = ["", "r", "t", "evs_preamble", "evs_buffer_size_limit"];

/// A number in the `from` parameter that is at least this large is a time in milliseconds, as from JavaScript's
/// `Date.now()`, and not an offset.
const MILLISECONDS_MIN: i64 = 1_000_000_000_000;

/// How far back in time a stream with a key filter may start before the records that the filter discards also
/// count against the client's quota.
const RECENT_MS: i64 = 15 * 60 * 1000;
/// How many offsets before the log end a stream with a key filter may start before the records that the filter
/// discards also count against the client's quota.
const RECENT_OFFSETS: i64 = 10_000;

/// A client's parsed request to open an event stream.
#[derive(Debug)]
pub struct StreamRequest {
    /// The record keys to filter by. An empty list selects all records.
    pub keys: Vec<Vec<u8>>,
    /// The `key_format` in which the client has given `keys`. The parameter `format` does not affect it.
    pub key_format: DataFormat,
    pub exact_keys: ExactKeys,
    pub start: StreamStart,
    pub selection: PartitionSelection,
    pub render_mode: RenderMode,
    /// The event id from which to resume. It overrides `start`, because a browser reconnects with its original
    /// URL.
    pub last_event_id: Option<String>,
}

/// The position at which a new stream starts in each partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StreamStart {
    Earliest,
    Latest,
    Offset(Offset),
    BeforeEnd(i64),
    Time(Timestamp),
}

/// The partitions that a stream reads. The default is all partitions, including those that are added later.
#[derive(Clone, Debug, Default)]
pub struct PartitionSelection {
    /// The explicitly requested partitions, sorted. An empty list selects all partitions.
    pub(super) explicit: Vec<PartitionIndex>,
}

impl StreamRequest {
    /// Parses a request to open an event stream. `id_header` is the value of `Last-Event-ID`. The caller
    /// supplies `parse_time`, because a relative time such as "an hour ago" needs a clock.
    pub fn parse(
        query: &QueryParameters,
        id_header: Option<&str>,
        parse_time: fn(&str) -> Option<Timestamp>,
    ) -> Result<Self, RestApiError> {
        check_names(query)?;
        let render_mode = parse_render_mode(query)?;
        let key_format = match render_mode.key {
            PartFormat::Codec(format) if !single_value(query, "key_format")?.is_empty() => format,
            _ => DataFormat::Auto,
        };
        let mut keys = parse_keys(query, key_format)?;
        let exact_keys = ExactKeys::new(&keys, key_format);
        keys.extend(exact_keys.names_with_schema_header());
        let mut ids = vec![id_header];
        for name in ID_PARAMETERS {
            ids.push(query.text(name)?);
        }
        let last_event_id = ids.into_iter().flatten().map(str::trim).find(|id| !id.is_empty());
        Ok(Self {
            keys,
            key_format,
            exact_keys,
            start: StreamStart::parse(&single_value(query, "from")?, parse_time)?,
            selection: PartitionSelection::parse(query)?,
            render_mode,
            last_event_id: last_event_id.map(str::to_owned),
        })
    }

    /// Extends the refusal of a key-bound token if `key_format` converts keys, and so may be the cause.
    pub fn explain_key_refusal(&self, mut error: RestApiError) -> RestApiError {
        let format = self.key_format;
        if format.is_binary() || format == DataFormat::Uuid {
            error.message = format!(
                "A token is bound to a text key, and key_format={format} converts the parameter key to other bytes. \
                 Use key_format=text. {}",
                error.message
            );
        }
        error
    }

    /// Returns whether the stream searches old records, so that the records that its key filter discards also
    /// count against the client's quota. That is the case if it starts at the log start, at an explicit offset,
    /// more than `RECENT_OFFSETS` before the end, or more than `RECENT_MS` ago.
    ///
    /// Always `false` for a stream that resumes from an event id: if it were charged for all keys of a busy
    /// topic, throttling would prevent it from ever catching up.
    pub const fn is_history_search(&self, now: Timestamp) -> bool {
        let is_old = match self.start {
            StreamStart::Latest => false,
            StreamStart::Earliest | StreamStart::Offset(_) => true,
            StreamStart::BeforeEnd(count) => count > RECENT_OFFSETS,
            StreamStart::Time(time) => now.ms_since(time) > RECENT_MS,
        };
        is_old && self.last_event_id.is_none()
    }
}

fn parse_render_mode(query: &QueryParameters) -> Result<RenderMode, RestApiError> {
    let format = match single_value(query, "format")?.as_str() {
        "" | "auto" | "json" | "avro" | "protobuf" | "jsonschema" => PartFormat::AUTO,
        "binary" => PartFormat::BINARY,
        _ => {
            return Err(bad_request(
                "The parameter format must be auto or binary. For other formats, use key_format and value_format.",
            ));
        }
    };
    let names = ["key_format", "value_format", "avro_json"];
    RenderMode::uniform(format).with_options(names, RestErrorCode::BadRequest, |name| {
        Ok(Some(single_value(query, name)?).filter(|value| !value.is_empty()))
    })
}

/// Converts the `key` parameters to the bytes that a write in `format` stores.
fn parse_keys(query: &QueryParameters, format: DataFormat) -> Result<Vec<Vec<u8>>, RestApiError> {
    let mut keys = query.all("key").map(|key| encode_key(key, format)).collect::<Result<Vec<_>, _>>()?;
    if keys.len() > KEYS_MAX || keys.iter().map(Vec::len).sum::<usize>() > KEY_BYTES_MAX {
        return Err(bad_request(format!(
            "A stream follows at most {KEYS_MAX} keys of {KEY_BYTES_MAX} bytes in all. Open several streams."
        )));
    }
    // A write stores `key_text` unchanged, but normalizes `key`. The filter matches both.
    if format == DataFormat::Json {
        for key in query.all("key") {
            keys.push(stored_json(key)?.into());
        }
    }
    Ok(keys)
}

fn encode_key(key: &[u8], format: DataFormat) -> Result<Vec<u8>, RestApiError> {
    match format {
        DataFormat::Schema if frame::split(key).is_some() => Ok(key.to_vec()),
        DataFormat::Schema => Err(bad_request(
            "With key_format=schema, the parameter key must be the stored bytes, including the schema id. \
             To follow a key whose schema is a plain string by its text, leave out key_format.",
        )),
        _ => format.encode(key.to_vec().into()).map(Vec::from).map_err(|error| {
            let hint = if format == DataFormat::Json { " Put a string in double quotes." } else { "" };
            bad_request(format!("The parameter key must match key_format: {error}.{hint}"))
        }),
    }
}

/// Rejects unknown parameter names, because a misspelled `key` parameter would stream the records of all keys.
/// Names that start with `_` are accepted.
fn check_names(query: &QueryParameters) -> Result<(), RestApiError> {
    const DISPLAYED_CHARS_MAX: usize = 20;
    let is_known = |name: &&str| {
        let mut known = PARAMETERS.iter().chain(&ID_PARAMETERS).chain(&IGNORED_PARAMETERS);
        name.starts_with('_') || known.any(|known| known == name)
    };
    let Some(unknown) = query.names().find(|name| !is_known(name)) else { return Ok(()) };
    let displayed = String::from_iter(unknown.chars().take(DISPLAYED_CHARS_MAX));
    Err(bad_request(format!(
        "Unknown parameter {displayed:?}. A stream takes {} and last_event_id, and ignores names that begin with _.",
        PARAMETERS.join(", ")
    )))
}

/// Returns the value of the parameter `name` in lower case, or an empty string if it is absent. Fails if the
/// parameter is repeated.
fn single_value(query: &QueryParameters, name: &str) -> Result<String, RestApiError> {
    if query.all(name).count() > 1 {
        return Err(bad_request(format!("The parameter {name} is given more than once.")));
    }
    Ok(query.text(name)?.unwrap_or_default().trim().to_ascii_lowercase())
}

fn bad_request(message: impl Into<String>) -> RestApiError {
    RestApiError::new(RestErrorCode::BadRequest, message)
}

impl StreamStart {
    fn parse(text: &str, parse_time: fn(&str) -> Option<Timestamp>) -> Result<Self, RestApiError> {
        if matches!(text, "" | "now") {
            return Ok(Self::Latest);
        }
        let time = |text: &str| {
            // Query decoding turns the plus sign of a time zone offset into a space.
            let with_zone =
                || text.rsplit_once(' ').and_then(|(time, zone)| parse_time(&format!("{time}+{zone}")));
            parse_time(text).or_else(with_zone).ok_or_else(|| {
                bad_request(
                    "The parameter from must be latest, earliest, an offset, -N for the last N offsets, a time such as \
                     2026-11-22T19:30:00Z, or an age such as 10m.",
                )
            })
        };
        Ok(match LogPosition::parse(text, time)? {
            LogPosition::Earliest => Self::Earliest,
            LogPosition::Latest => Self::Latest,
            LogPosition::Offset(number @ MILLISECONDS_MIN..) => Self::Time(time(&number.to_string())?),
            // A URL does not preserve a plus sign, so the sign has no meaning on this route.
            LogPosition::Offset(offset) | LogPosition::AfterStart(offset) => Self::Offset(Offset(offset)),
            LogPosition::BeforeEnd(count) => Self::BeforeEnd(count),
            LogPosition::Time(time) => Self::Time(time),
        })
    }
}

impl PartitionSelection {
    fn parse(query: &QueryParameters) -> Result<Self, RestApiError> {
        let mut explicit = Vec::new();
        for list in query.all("partition") {
            for item in String::from_utf8_lossy(list).split(',') {
                let (first, last) = item.split_once('-').unwrap_or((item, item));
                let range = match (first.trim().parse::<i32>(), last.trim().parse::<i32>()) {
                    (Ok(first), Ok(last)) if first <= last => first..=last,
                    _ => return Err(bad_request("The parameter partition must look like 3 or 0,2 or 0-9.")),
                };
                explicit.extend(range.take(PARTITIONS_MAX + 1).map(PartitionIndex));
                if explicit.len() > PARTITIONS_MAX {
                    return Err(too_many_partitions());
                }
            }
        }
        explicit.sort_unstable();
        explicit.dedup();
        Ok(Self { explicit })
    }

    /// Fails if the selection names a partition that a topic with `count` partitions lacks, or selects more
    /// than [`PARTITIONS_MAX`] partitions.
    pub fn check(&self, topic: &str, count: usize) -> Result<(), RestApiError> {
        match self.explicit.last() {
            Some(last) if last.0 as usize >= count => {
                let message =
                    format!("Topic {topic} has no partition {last}. It has {count}, numbered from 0.");
                Err(RestApiError::new(RestErrorCode::PartitionNotFound, message))
            }
            None if count > PARTITIONS_MAX => Err(too_many_partitions()),
            _ => Ok(()),
        }
    }

    /// Returns the selected partitions of a topic with `count` partitions, in ascending order.
    pub fn partitions(&self, count: usize) -> impl Iterator<Item = PartitionIndex> {
        let implicit_count = if self.explicit.is_empty() { count } else { 0 };
        self.explicit.iter().copied().chain((0..).take(implicit_count).map(PartitionIndex))
    }

    pub(super) fn contains(&self, partition: PartitionIndex) -> bool {
        self.explicit.is_empty() || self.explicit.binary_search(&partition).is_ok()
    }
}

fn too_many_partitions() -> RestApiError {
    let last = PARTITIONS_MAX - 1;
    bad_request(format!(
        "A stream reads at most {PARTITIONS_MAX} partitions. Open several, the first with partition=0-{last}."
    ))
}
