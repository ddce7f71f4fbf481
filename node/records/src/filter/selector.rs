//! Applies a filter and a time range to records, and counts the records that it could not evaluate.

use super::field::{Conditions, has_field};
use super::{DecodedText, Filter, non_empty};
use crate::codec::{Decoded, Decoder, RecordPart};
use highwater_client::ConsumedRecord;
use highwater_core::share::parse_origin;
use highwater_core::sorted::SortedSet;
use highwater_core::time::Timestamp;
use highwater_input::position::{EndPosition, LogPosition};
use std::sync::Arc;

/// A half-open range of record timestamps. The default is unbounded.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TimeRange {
    start: Option<Timestamp>,
    end: Option<Timestamp>,
}

impl TimeRange {
    /// Returns the range between those of the two positions that are times.
    pub const fn between(start: LogPosition, end: EndPosition) -> Self {
        Self {
            start: if let LogPosition::Time(time) = start { Some(time) } else { None },
            end: if let EndPosition::Time(time) = end { Some(time) } else { None },
        }
    }

    pub fn contains(&self, time: Timestamp) -> bool {
        self.start.is_none_or(|start| time >= start) && self.end.is_none_or(|end| time < end)
    }
}

/// Decides which records a reader returns.
#[derive(Debug, Default)]
pub struct Selector {
    filter: Filter,
    times: TimeRange,
    /// `None` if the filter examines only the stored bytes.
    decoder: Option<Decoder>,
    /// Restricts the records to the dead letters of this group, or of all groups if the name is empty.
    dead_letter_group: Option<String>,
    /// The paths of the conditions that no record has had so far.
    missing_fields: Vec<String>,
    examined: u64,
    undecoded: u64,
    first_decode_error: Option<Arc<str>>,
}

impl Selector {
    pub fn new(filter: Filter, times: TimeRange, decoder: Option<Decoder>) -> Self {
        let decoder = if filter.needs_decoding() { decoder } else { None };
        let paths: SortedSet<_> =
            filter.fields.iter().flat_map(Conditions::paths).map(str::to_owned).collect();
        Self { filter, times, decoder, missing_fields: paths.into_iter().collect(), ..Self::default() }
    }

    /// Selects only the dead letters of `group`, or of all groups if the name is empty.
    #[must_use]
    pub fn with_dead_letter_group(self, group: String) -> Self {
        Self { dead_letter_group: Some(group), ..self }
    }

    /// Returns the number of records in the time range that [`Self::matches`] has seen.
    pub const fn examined(&self) -> u64 {
        self.examined
    }

    /// Returns the number of rejected records that failed to decode, and so might have matched, with the first error.
    pub fn undecoded(&self) -> Option<(u64, &str)> {
        Some((self.undecoded, self.first_decode_error.as_deref()?))
    }

    /// Describes [`Self::undecoded`] for the web UI.
    pub fn undecoded_note(&self) -> Option<String> {
        let (count, error) = self.undecoded()?;
        Some(format!("{count} of the keys and values could be searched only as bytes: {error}."))
    }

    /// Names the fields of conditions that no examined record has, because they are probably misspelled.
    pub fn missing_fields_note(&self) -> Option<String> {
        (self.examined > self.undecoded && !self.missing_fields.is_empty()).then(|| {
            format!(
                "No scanned record has a value in the field {}. Use the names that a \
                 record's value displays.",
                self.missing_fields.join(" or ")
            )
        })
    }

    pub async fn matches(&mut self, record: &ConsumedRecord) -> bool {
        if !self.times.contains(record.timestamp) {
            return false;
        }
        self.examined += 1;
        if let Some(group) = &self.dead_letter_group
            && !parse_origin(&record.headers)
                .is_some_and(|(origin, _)| group.is_empty() || origin.group_id == *group)
        {
            return false;
        }
        let matched =
            if let Some(decoder) = self.decoder.as_ref().filter(|decoder| decoder.is_needed_for(record)) {
                // Boxing keeps this future small for the records that need no decoding.
                Box::pin(matches_decoded(&self.filter, decoder, record, &mut self.missing_fields)).await
            } else {
                let text = DecodedText::default();
                self.missing_fields.retain(|path| !has_field(text.document(record), path));
                if self.filter.matches(record, text) {
                    return true;
                }
                self.filter.check_syntax(record.value.as_deref()).map(|()| false)
            };
        matched.unwrap_or_else(|error| {
            self.undecoded += 1;
            self.first_decode_error.get_or_insert(error);
            false
        })
    }
}

/// Decodes the parts that `filter` examines, and applies it. Fails if a decoding error may have prevented a match.
async fn matches_decoded(
    filter: &Filter,
    decoder: &Decoder,
    record: &ConsumedRecord,
    missing_fields: &mut Vec<String>,
) -> Result<bool, Arc<str>> {
    let key = if filter.searches_key() { decoder.decode_part(record, RecordPart::Key).await } else { None };
    let value =
        if filter.searches_value() { decoder.decode_part(record, RecordPart::Value).await } else { None };
    let typed_value = if filter.has_conditions() { decoder.decode_typed_value(record).await } else { None };
    let text = DecodedText {
        key: key.as_ref().and_then(Decoded::text),
        value: value.as_ref().and_then(Decoded::text),
        typed_value: typed_value.as_ref().and_then(|decoded| decoded.json.as_deref().ok()),
    };
    missing_fields.retain(|path| !has_field(text.document(record), path));
    // A guessed schema must not hide a match in the stored bytes.
    let has_guess = key.iter().chain(&value).any(Decoded::is_guess);
    let stored = DecodedText { key: None, value: None, ..text };
    if filter.matches(record, text) || (has_guess && filter.matches(record, stored)) {
        return Ok(true);
    }
    if typed_value.is_none() {
        filter.check_syntax(record.value.as_deref())?;
    }
    // Numeric keys often start like a schema id, so their errors count only for a filter on the key.
    let key = non_empty(&filter.key).and(key);
    [value, typed_value, key]
        .into_iter()
        .flatten()
        .find_map(|decoded| decoded.json.err())
        .map_or(Ok(false), Err)
}
