//! What a request did.

use super::printable;
use bytes::Bytes;
use highwater_core::batch::Record;
use std::fmt;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::ops::RangeInclusive;
use std::sync::Arc;

const EXCERPT_BYTES_MAX: usize = 80;

/// A partition.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Place {
    pub(crate) topic: Arc<str>,
    pub(crate) partition: i32,
}

/// Enough of a record to show it, and to know it again.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Excerpt {
    pub(super) key: Option<String>,
    pub(super) value: Option<String>,
    /// Of the whole key and value.
    pub(super) hash: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Stored {
    At(i64),
    Perhaps,
    No,
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Write {
    pub(crate) place: Place,
    pub(crate) stored: Stored,
    pub(crate) records: Vec<Excerpt>,
    pub(crate) is_idempotent: bool,
    pub(crate) is_transactional: bool,
    /// An idempotent batch with base sequence 0.
    pub(crate) is_first_of_producer: bool,
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Fact {
    Wrote(Write),
    Read {
        place: Place,
        offsets: RangeInclusive<i64>,
    },
    Acknowledged {
        place: Place,
        offsets: RangeInclusive<i64>,
        verb: &'static str,
    },
    Committed {
        place: Place,
        next: i64,
        is_stored: bool,
    },
    Joined,
    Assigned(Vec<Place>),
    Left,
    /// A producer, which aborts the transaction of the one before.
    Began {
        is_stored: bool,
    },
    /// A transaction.
    Ended {
        commits: bool,
        is_stored: bool,
    },
}

impl Excerpt {
    pub(crate) fn of(record: &Record) -> Self {
        let mut hasher = DefaultHasher::new();
        (&record.key, &record.value).hash(&mut hasher);
        Self {
            key: record.key.as_ref().map(beginning),
            value: record.value.as_ref().map(beginning),
            hash: hasher.finish(),
        }
    }
}

fn beginning(bytes: &Bytes) -> String {
    let (shown, more) = bytes.split_at(bytes.len().min(EXCERPT_BYTES_MAX));
    let text: String = shown
        .utf8_chunks()
        .map(|it| format!("{}{}", printable(it.valid()), it.invalid().escape_ascii()))
        .collect();
    if more.is_empty() { text } else { text + "…" }
}

impl Fact {
    pub(crate) const fn place(&self) -> Option<&Place> {
        match self {
            Self::Wrote(Write { place, .. })
            | Self::Read { place, .. }
            | Self::Acknowledged { place, .. }
            | Self::Committed { place, .. } => Some(place),
            _ => None,
        }
    }

    /// How many records or partitions it keeps in memory.
    pub(super) const fn weight(&self) -> usize {
        match self {
            Self::Wrote(write) => write.records.len(),
            Self::Assigned(places) => places.len(),
            _ => 1,
        }
    }

    /// What the client does.
    pub(super) fn told(&self, group: &str) -> String {
        match self {
            Self::Wrote(Write { place, stored, records, .. }) => {
                let what = if let [one] = &records[..] {
                    one.to_string()
                } else {
                    format!("{} records", records.len())
                };
                match stored {
                    Stored::At(first) => format!(
                        "writes {what} as {}",
                        place.span(&(*first..=first + records.len() as i64 - 1))
                    ),
                    Stored::Perhaps | Stored::No => format!("sends {what} to {place}"),
                }
            }
            Self::Read { place, offsets } => format!("fetches {}", place.span(offsets)),
            Self::Acknowledged { place, offsets, verb } => format!("{verb} {}", place.span(offsets)),
            Self::Committed { place, next: next @ 1.., .. } => format!("commits up to {place}@{}", next - 1),
            Self::Committed { place, .. } => format!("commits the start of {place}"),
            Self::Joined => format!("joins {group}"),
            Self::Assigned(places) if places.is_empty() => format!("gets no partition in {group}"),
            Self::Assigned(places) => format!(
                "gets {} in {group}",
                places.iter().map(Place::to_string).collect::<Vec<_>>().join(", ")
            ),
            Self::Left => format!("leaves {group}"),
            Self::Began { .. } => "asks for a producer id".to_owned(),
            Self::Ended { commits: true, .. } => "commits its transaction".to_owned(),
            Self::Ended { commits: false, .. } => "aborts its transaction".to_owned(),
        }
    }
}

impl Place {
    fn span(&self, offsets: &RangeInclusive<i64>) -> String {
        let (first, last) = (offsets.start(), offsets.end());
        if first == last { format!("{self}@{first}") } else { format!("{self}@{first} to {last}") }
    }
}

impl fmt::Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.topic, self.partition)
    }
}

impl fmt::Display for Excerpt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let value = self.value.as_deref().unwrap_or("null");
        match &self.key {
            Some(key) => write!(f, "“{key}: {value}”"),
            None => write!(f, "“{value}”"),
        }
    }
}
