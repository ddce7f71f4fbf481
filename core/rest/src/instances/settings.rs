//! What a client chooses when it creates an instance.

use super::fields::Fields;
use crate::{Code, Format, Problem};
use highwater_core::replica::Isolation;
use std::time::Duration;

const NAME_BYTES_MAX: usize = 1024;
const POLL_WAIT_DEFAULT: Duration = Duration::from_secs(1);

const NAME: &str = "name";
const FORMAT: &str = "format";
const RESET: &str = "auto.offset.reset";
const AUTO_COMMIT: &str = "auto.commit.enable";
const BYTES_MIN: &str = "fetch.min.bytes";
const POLL_WAIT: &str = "consumer.request.timeout.ms";
const RECORDS_MAX: &str = "max.poll.records";
const ISOLATION: &str = "isolation.level";

/// Where an instance begins without a committed offset, or with one that is outside of the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OffsetReset {
    /// At the first record.
    Earliest,
    /// After the last record.
    Latest,
    /// Nowhere: polls fail until the client sets a position.
    None,
}

/// The settings of an instance.
#[derive(Debug)]
pub struct Settings {
    /// Its name, if the client has chosen one.
    pub name: Option<String>,
    /// How keys and values are shown.
    pub format: Format,
    /// `auto.offset.reset`
    pub reset: OffsetReset,
    /// `auto.commit.enable`
    pub commits_automatically: bool,
    /// `fetch.min.bytes`
    pub poll_bytes_min: usize,
    /// `consumer.request.timeout.ms`
    pub poll_wait: Duration,
    /// `max.poll.records`
    pub poll_records_max: usize,
    /// `isolation.level`
    pub isolation: Isolation,
}

impl Settings {
    /// Reads the body of `POST /consumers/GROUP`, which may be empty.
    pub fn parse(body: &[u8]) -> Result<Self, Problem> {
        let mut fields = Fields::parse(body, Code::InvalidConsumerConfig)?
            .alias("id", NAME)
            .alias("enable.auto.commit", AUTO_COMMIT)
            .alias("responseMinBytes", BYTES_MIN)
            .alias("requestWaitMs", POLL_WAIT)
            .only(&[NAME, FORMAT, RESET, AUTO_COMMIT, BYTES_MIN, POLL_WAIT, RECORDS_MAX, ISOLATION])?;
        let name = fields.text(NAME)?.filter(|name| !name.is_empty());
        if let Some(name) = &name {
            check_name("an instance", name)?;
        }
        let format = fields.keyword(FORMAT)?.map_or(Some(Format::Binary), |name| Format::named(&name));
        let format =
            format.ok_or_else(|| fields.wrong(FORMAT, "binary, json, avro, jsonschema or protobuf"))?;
        let reset = match fields.keyword(RESET)?.as_deref() {
            None | Some("latest" | "largest") => OffsetReset::Latest,
            Some("earliest" | "smallest") => OffsetReset::Earliest,
            Some("none") => OffsetReset::None,
            Some(_) => return Err(fields.wrong(RESET, "earliest, latest or none")),
        };
        let commits_automatically = match fields.keyword(AUTO_COMMIT)?.as_deref() {
            None | Some("true") => true,
            Some("false") => false,
            Some(_) => return Err(fields.wrong(AUTO_COMMIT, "true or false")),
        };
        let isolation = match fields.keyword(ISOLATION)?.as_deref() {
            None | Some("read_committed") => Isolation::ReadCommitted,
            Some("read_uncommitted") => Isolation::ReadUncommitted,
            Some(_) => return Err(fields.wrong(ISOLATION, "read_committed or read_uncommitted")),
        };
        let mut number = |name| fields.number(name, -1..=i32::MAX.into()).map(positive);
        Ok(Self {
            poll_bytes_min: number(BYTES_MIN)?.unwrap_or(0),
            poll_wait: number(POLL_WAIT)?.map_or(POLL_WAIT_DEFAULT, |ms| Duration::from_millis(ms as u64)),
            poll_records_max: number(RECORDS_MAX)?.unwrap_or(usize::MAX),
            name,
            format,
            reset,
            commits_automatically,
            isolation,
        })
    }
}

/// Clients of Confluent's proxy ask for a default with 0 or -1.
pub(super) fn positive(number: Option<i64>) -> Option<usize> {
    usize::try_from(number?).ok().filter(|number| *number > 0)
}

/// Refuses a name that could not stand in a URL or in a line of the log. `owner` is such as "a group".
pub fn check_name(owner: &str, name: &str) -> Result<(), Problem> {
    if name.len() > NAME_BYTES_MAX
        || matches!(name.trim(), "" | "." | "..")
        || name.contains(char::is_control)
    {
        let message = format!(
            "The name of {owner} has up to {NAME_BYTES_MAX} bytes and no control characters, and is not blank, \".\" or \"..\"."
        );
        return Err(Problem::new(Code::InvalidConsumerConfig, message));
    }
    Ok(())
}
