//! What a request did.

use super::printable;
use super::schemas::Encoded;
use bytes::Bytes;
use highwater_core::batch::Record;
use std::fmt;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::ops::RangeInclusive;
use std::sync::Arc;

const EXCERPT_BYTES_MAX: usize = 80;
/// September 2001. A timestamp before it does not come from a clock.
const CLOCK_MS_MIN: i64 = 1_000_000_000_000;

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
    /// Of the whole key, unless it is null or empty.
    pub(super) key_hash: Option<u64>,
    /// Of the whole value, unless it is null or empty.
    pub(super) value_hash: Option<u64>,
    /// When the application made the record, if its timestamp looks like the time of day. Most client libraries keep it in a
    /// retry, so it tells their retries from records that the application sends anew.
    pub(super) made_ms: Option<i64>,
    /// The parts that name a schema, until they are decoded.
    pub(super) encoded: Vec<Encoded>,
}

/// What tells a client from others with the same `client.id`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Identity {
    Member(Arc<str>),
    Producer(i64),
}

impl Identity {
    /// A consumer that has not joined its group sends an empty id.
    pub(crate) fn member(id: &str) -> Option<Self> {
        (!id.is_empty()).then(|| Self::Member(id.into()))
    }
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
    /// It means nothing unless the write is idempotent.
    pub(crate) producer_id: i64,
    pub(crate) producer_epoch: i16,
    /// False with `acks=0`.
    pub(crate) awaits_answer: bool,
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Fact {
    Wrote(Write),
    Read {
        place: Place,
        offsets: RangeInclusive<i64>,
        /// Whether the client hands on records of aborted transactions. It is unknown for a share group.
        takes_aborted: Option<bool>,
    },
    /// A consumer has asked for the latest offset, and fetches from there.
    StartedAtEnd {
        place: Place,
        offset: i64,
    },
    Acknowledged {
        place: Place,
        offsets: RangeInclusive<i64>,
        verb: &'static str,
        is_accepted: bool,
    },
    Committed {
        place: Place,
        next: i64,
        is_stored: bool,
        sender: Option<Identity>,
    },
    /// Comes with the three facts below, and says whom they are about.
    Member(Identity),
    Joined,
    Assigned(Vec<Place>),
    Left,
    /// A producer, which aborts the transaction of the one before.
    Began {
        producer_id: i64,
        is_stored: bool,
    },
    /// A transaction.
    Ended {
        producer_id: i64,
        commits: bool,
        is_stored: bool,
    },
}

impl Excerpt {
    pub(crate) fn of(record: &Record) -> Self {
        let part_hash = |part: &Option<Bytes>| part.as_ref().filter(|bytes| !bytes.is_empty()).map(hash);
        Self {
            key: record.key.as_deref().map(beginning),
            value: record.value.as_deref().map(beginning),
            hash: hash(&(&record.key, &record.value)),
            key_hash: part_hash(&record.key),
            value_hash: part_hash(&record.value),
            made_ms: Some(record.timestamp.0).filter(|ms| *ms >= CLOCK_MS_MIN),
            encoded: Encoded::of(record),
        }
    }

    /// What links a result to its input: the key, or the value of a record without a key.
    pub(super) fn link(&self) -> Option<u64> {
        self.key_hash.or(self.value_hash)
    }
}

fn hash(content: &impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    content.hash(&mut hasher);
    hasher.finish()
}

pub(super) fn beginning(bytes: &[u8]) -> String {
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
            | Self::StartedAtEnd { place, .. }
            | Self::Acknowledged { place, .. }
            | Self::Committed { place, .. } => Some(place),
            _ => None,
        }
    }

    pub(super) fn identity(&self) -> Option<Identity> {
        match self {
            Self::Wrote(Write { is_idempotent: true, producer_id, .. })
            | Self::Began { producer_id, is_stored: true }
            | Self::Ended { producer_id, .. } => Some(Identity::Producer(*producer_id)),
            Self::Committed { sender, .. } => sender.clone(),
            Self::Member(identity) => Some(identity.clone()),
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
    pub(super) fn told(&self, group: &str) -> Option<String> {
        Some(match self {
            Self::Member(_) => return None,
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
            Self::Read { place, offsets, .. } => format!("fetches {}", place.span(offsets)),
            Self::Acknowledged { place, offsets, verb, .. } => format!("{verb} {}", place.span(offsets)),
            Self::Committed { place, next: next @ 1.., .. } => format!("commits up to {place}@{}", next - 1),
            Self::Committed { place, .. } => format!("commits the start of {place}"),
            Self::StartedAtEnd { place, offset } => {
                format!("fetches from the end of {place}, offset {offset}")
            }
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
        })
    }
}

impl Place {
    pub(super) fn span(&self, offsets: &RangeInclusive<i64>) -> String {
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
