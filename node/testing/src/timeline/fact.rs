//! The effects of a request, as the proxy decodes them from the request and its response.

use super::printable;
use super::schemas::EncodedPart;
use bytes::Bytes;
use highwater_core::batch::Record;
use std::fmt;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::ops::RangeInclusive;
use std::sync::Arc;

const EXCERPT_BYTES_MAX: usize = 80;

/// A partition, identified by its topic's name.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct PartitionName {
    pub(crate) topic: Arc<str>,
    pub(crate) index: i32,
}

/// A record's preview for display, and its hashes for comparison.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Excerpt {
    pub(super) key: Option<String>,
    pub(super) value: Option<String>,
    /// The hash of the full key and value. Without a value, the headers are the content and take its place.
    pub(super) hash: u64,
    /// `None` if the key is null or empty.
    pub(super) key_hash: Option<u64>,
    /// `None` if the value is null or empty.
    pub(super) value_hash: Option<u64>,
    /// The hash of the timestamp and headers, which most client libraries keep when they retry a write.
    pub(super) fingerprint: u64,
    /// The parts that name a schema, until they are decoded.
    pub(super) encoded: Vec<EncodedPart>,
}

/// Distinguishes a client from others with the same `client.id`.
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
    Unknown,
    No,
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Write {
    pub(crate) acks: i16,
    pub(crate) partition: PartitionName,
    pub(crate) stored: Stored,
    pub(crate) records: Vec<Excerpt>,
    pub(crate) is_idempotent: bool,
    pub(crate) is_transactional: bool,
    /// An idempotent batch with base sequence 0.
    pub(crate) is_first_of_producer: bool,
    /// Valid only if the write is idempotent.
    pub(crate) producer_id: i64,
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Fact {
    Wrote(Write),
    Read {
        partition: PartitionName,
        offsets: RangeInclusive<i64>,
        /// Whether the client passes aborted records to the application. Unknown for a share group.
        includes_aborted: Option<bool>,
    },
    /// A consumer listed the latest offset, and then fetched from it.
    StartedAtEnd {
        partition: PartitionName,
        offset: i64,
    },
    Acknowledged {
        partition: PartitionName,
        offsets: RangeInclusive<i64>,
        verb: &'static str,
        is_accepted: bool,
    },
    Committed {
        partition: PartitionName,
        next: i64,
        is_stored: bool,
        sender: Option<Identity>,
    },
    /// Identifies the member of an accompanying `Joined`, `Assigned` or `Left`.
    Member(Identity),
    Joined,
    Assigned(Vec<PartitionName>),
    Left,
    /// InitProducerId, which aborts any open transaction of the producer's previous incarnation.
    ProducerInitialized {
        producer_id: i64,
        is_stored: bool,
    },
    /// EndTxn.
    TransactionEnded {
        producer_id: i64,
        is_commit: bool,
        is_stored: bool,
    },
}

impl Excerpt {
    pub(crate) fn of(record: &Record) -> Self {
        let part_hash = |part: &Option<Bytes>| part.as_ref().filter(|bytes| !bytes.is_empty()).map(hash);
        let headers: Vec<_> = record.headers.iter().map(|header| (&header.key, &header.value)).collect();
        let value_hash = part_hash(&record.value);
        Self {
            key: record.key.as_deref().map(preview),
            value: record.value.as_deref().map(preview),
            hash: hash(&(&record.key, &record.value, value_hash.is_none().then_some(&headers))),
            key_hash: part_hash(&record.key),
            value_hash,
            fingerprint: hash(&(record.timestamp.0, &headers)),
            encoded: EncodedPart::of(record),
        }
    }

    /// The hash that matches records across topics: of the key, or of the value if there is no key.
    pub(super) fn link(&self) -> Option<u64> {
        self.key_hash.or(self.value_hash)
    }
}

fn hash(content: &impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    content.hash(&mut hasher);
    hasher.finish()
}

pub(super) fn preview(bytes: &[u8]) -> String {
    let (shown, more) = bytes.split_at(bytes.len().min(EXCERPT_BYTES_MAX));
    let text: String = shown
        .utf8_chunks()
        .map(|it| format!("{}{}", printable(it.valid()), it.invalid().escape_ascii()))
        .collect();
    if more.is_empty() { text } else { text + "…" }
}

impl Fact {
    pub(crate) const fn partition(&self) -> Option<&PartitionName> {
        match self {
            Self::Wrote(Write { partition, .. })
            | Self::Read { partition, .. }
            | Self::StartedAtEnd { partition, .. }
            | Self::Acknowledged { partition, .. }
            | Self::Committed { partition, .. } => Some(partition),
            _ => None,
        }
    }

    /// Whether this acknowledgement may complete its records. A batch of mixed types counts as completing all.
    pub(super) fn is_final_acknowledgement(&self) -> bool {
        matches!(self, Self::Acknowledged { verb: "accepts" | "rejects" | "acknowledges", .. })
    }

    pub(super) fn identity(&self) -> Option<Identity> {
        match self {
            Self::Wrote(Write { is_idempotent: true, producer_id, .. })
            | Self::ProducerInitialized { producer_id, is_stored: true }
            | Self::TransactionEnded { producer_id, .. } => Some(Identity::Producer(*producer_id)),
            Self::Committed { sender, .. } => sender.clone(),
            Self::Member(identity) => Some(identity.clone()),
            _ => None,
        }
    }

    /// How many records or partitions the fact holds, which counts against the journal's capacity.
    pub(super) const fn weight(&self) -> usize {
        match self {
            Self::Wrote(write) => write.records.len(),
            Self::Assigned(partitions) => partitions.len(),
            _ => 1,
        }
    }

    /// The step's text, with the client as its implied subject.
    pub(super) fn describe(&self, group: &str) -> Option<String> {
        Some(match self {
            Self::Member(_) => return None,
            Self::Wrote(Write { partition, stored, records, .. }) => {
                let what = if let [one] = &records[..] {
                    one.to_string()
                } else {
                    format!("{} records", records.len())
                };
                match stored {
                    Stored::At(first) => format!(
                        "writes {what} as {}",
                        partition.span(&(*first..=first + records.len() as i64 - 1))
                    ),
                    Stored::Unknown | Stored::No => format!("sends {what} to {partition}"),
                }
            }
            Self::Read { partition, offsets, .. } => format!("fetches {}", partition.span(offsets)),
            Self::Acknowledged { partition, offsets, verb, .. } => {
                format!("{verb} {}", partition.span(offsets))
            }
            Self::Committed { partition, next: next @ 1.., .. } => {
                format!("commits up to {partition}@{}", next - 1)
            }
            Self::Committed { partition, .. } => format!("commits the start of {partition}"),
            Self::StartedAtEnd { partition, offset } => {
                format!("fetches from the end of {partition}, offset {offset}")
            }
            Self::Joined => format!("joins {group}"),
            Self::Assigned(partitions) if partitions.is_empty() => format!("gets no partition in {group}"),
            Self::Assigned(partitions) => format!(
                "gets {} in {group}",
                partitions.iter().map(PartitionName::to_string).collect::<Vec<_>>().join(", ")
            ),
            Self::Left => format!("leaves {group}"),
            Self::ProducerInitialized { .. } => "requests a producer id".to_owned(),
            Self::TransactionEnded { is_commit: true, .. } => "commits its transaction".to_owned(),
            Self::TransactionEnded { is_commit: false, .. } => "aborts its transaction".to_owned(),
        })
    }
}

impl PartitionName {
    pub(super) fn span(&self, offsets: &RangeInclusive<i64>) -> String {
        let (first, last) = (offsets.start(), offsets.end());
        if first == last { format!("{self}@{first}") } else { format!("{self}@{first} to {last}") }
    }
}

impl fmt::Display for PartitionName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.topic, self.index)
    }
}

impl fmt::Display for Excerpt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (&self.key, &self.value) {
            (Some(key), Some(value)) => write!(f, "“{key}: {value}”"),
            (None, Some(value)) => write!(f, "“{value}”"),
            (Some(key), None) => write!(f, "“{key}” without a value"),
            (None, None) => f.write_str("a null value"),
        }
    }
}
