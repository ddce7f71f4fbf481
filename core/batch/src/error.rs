//! The reasons for rejecting a record batch, with the error code and message that the client receives.

use super::header::HeaderError;
use highwater_protocol::ErrorCode;

/// A validation error in a single record of a batch (KIP-467).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecordError {
    /// The record's index within the batch.
    pub index: i32,
    /// The message that explains to the producer why the record is invalid.
    pub message: String,
}

/// The reason why the broker rejects a produced batch, or cannot read a stored batch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BatchError {
    /// The bytes for one partition, from a Produce request or from the log, end before their first batch is
    /// complete.
    Missing,
    /// A Produce request has further bytes after a partition's first batch, although only one batch per
    /// partition is allowed.
    Several,
    /// The batch's length field has this value, which is too small for a batch header.
    Length(i32),
    /// The batch has this magic byte, which no version of Kafka uses.
    Magic(i8),
    /// The data is a message set in an old record format. The value is its magic byte, 0 or 1.
    OldFormat(i8),
    /// The CRC in the batch header does not match the batch's bytes.
    Crc {
        /// The CRC in the batch header, which differs from the CRC computed from the batch's bytes.
        stated: u32,
    },
    /// The batch has this compression codec id, which Kafka does not define.
    UnknownCodec(i16),
    /// The batch uses zstd, but the Produce request is older than version 7 (KIP-110).
    ZstdTooOld,
    /// The batch has this non-zero base offset, although only the broker assigns offsets.
    BaseOffset(i64),
    /// The batch is larger than `max.message.bytes`, either as produced or after recompression.
    TooLarge {
        /// The size of the rejected batch. If recompression exceeded the limit, the size is unknown and this is
        /// the limit plus one.
        size_bytes: usize,
        /// The topic's limit on the size of a batch (`max.message.bytes`).
        size_bytes_max: usize,
    },
    /// The batch is larger than `segment.bytes`.
    LargerThanSegment {
        /// The size of the rejected batch.
        size_bytes: usize,
        /// The topic's segment size (`segment.bytes`), which the batch exceeds.
        size_bytes_max: usize,
    },
    /// The batch's record count is not positive, or does not match its last offset delta.
    Count {
        /// The record count in the batch header.
        count: i32,
        /// The last offset delta in the batch header.
        last_offset_delta: i32,
    },
    /// A client sent a control batch, which only brokers may write.
    Control,
    /// The batch is transactional, but the request has no transactional id.
    Transactional,
    /// The batch has a delete horizon, which only the log cleaner may set.
    DeleteHorizon,
    /// The batch's producer id, producer epoch and base sequence are not a valid combination.
    Sequence {
        /// The producer id in the batch header.
        producer_id: i64,
        /// The producer epoch in the batch header.
        producer_epoch: i16,
        /// The sequence number of the batch's first record.
        base_sequence: i32,
    },
    /// The producer set the batch's timestamp type to `LogAppendTime`, which only the broker may set. Reported
    /// only for topics that use `LogAppendTime`; on other topics, validation resets the type to `CreateTime`.
    TimestampType,
    /// The batch's records are malformed.
    Records {
        /// The index of the record at which parsing failed, or the record count if bytes remain after the last
        /// record.
        index: i32,
        /// A description of the parse error.
        fault: &'static str,
    },
    /// The batch's records cannot be decompressed with the batch's codec.
    Decompression {
        /// The name of the batch's codec.
        codec: &'static str,
    },
    /// The records decompress to more bytes than a batch may contain (a decompression bomb).
    Bomb {
        /// The limit on the decompressed size that the batch exceeded.
        decompressed_bytes_max: u64,
    },
    /// Individual records are invalid, for example because they have no key and the topic is compacted.
    InvalidRecords(Vec<RecordError>),
    /// At least one record has a timestamp that is too far from the broker's clock.
    InvalidTimestamps(Vec<RecordError>),
}

/// The maximum number of record errors reported for one batch, which keeps the response small.
pub(crate) const RECORD_ERRORS_MAX: usize = 100;

impl BatchError {
    /// Returns the Kafka error code that the client receives.
    pub const fn code(&self) -> ErrorCode {
        match self {
            Self::Length(_) | Self::Magic(_) | Self::Crc { .. } => ErrorCode::CorruptMessage,
            Self::UnknownCodec(_) | Self::ZstdTooOld => ErrorCode::UnsupportedCompressionType,
            Self::TooLarge { .. } => ErrorCode::MessageTooLarge,
            Self::LargerThanSegment { .. } => ErrorCode::RecordListTooLarge,
            Self::Transactional => ErrorCode::InvalidTxnState,
            Self::TimestampType | Self::InvalidTimestamps(_) => ErrorCode::InvalidTimestamp,
            Self::Missing
            | Self::Several
            | Self::OldFormat(_)
            | Self::BaseOffset(_)
            | Self::Count { .. }
            | Self::Control
            | Self::DeleteHorizon
            | Self::Sequence { .. }
            | Self::Records { .. }
            | Self::Decompression { .. }
            | Self::Bomb { .. }
            | Self::InvalidRecords(_) => ErrorCode::InvalidRecord,
        }
    }

    /// Returns the errors of individual records, for the `record_errors` field of the Produce response
    /// (KIP-467). Empty if the error concerns the batch as a whole.
    pub fn record_errors(&self) -> &[RecordError] {
        match self {
            Self::InvalidRecords(errors) | Self::InvalidTimestamps(errors) => errors,
            _ => &[],
        }
    }
}

impl From<HeaderError> for BatchError {
    fn from(error: HeaderError) -> Self {
        match error {
            HeaderError::Short => Self::Missing,
            HeaderError::Length(length) => Self::Length(length),
            HeaderError::Magic(magic @ (0 | 1)) => Self::OldFormat(magic),
            HeaderError::Magic(magic) => Self::Magic(magic),
        }
    }
}

impl std::fmt::Display for BatchError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Missing => {
                f.write_str("the request needs exactly one whole record batch for each partition")
            }
            Self::Several => f.write_str("the request has more than one record batch for a partition"),
            Self::Length(length) => write!(f, "a record batch cannot have a length of {length} bytes"),
            Self::Magic(magic) => write!(f, "there is no record format {magic}"),
            Self::OldFormat(magic) => {
                write!(f, "the record format {magic} is too old, the producer has to send format 2")
            }
            Self::Crc { stated } => {
                write!(f, "the record batch is damaged: its checksum {stated} does not fit its bytes")
            }
            Self::UnknownCodec(id) => write!(f, "there is no compression type {id}"),
            Self::ZstdTooOld => f.write_str("zstd needs version 7 or later of the produce request"),
            Self::BaseOffset(offset) => {
                write!(f, "a produced batch has to begin at offset 0, and this one begins at {offset}")
            }
            Self::TooLarge { size_bytes, size_bytes_max } => write!(
                f,
                "the record batch has {size_bytes} bytes, and max.message.bytes allows {size_bytes_max}"
            ),
            Self::LargerThanSegment { size_bytes, size_bytes_max } => write!(
                f,
                "the record batch has {size_bytes} bytes, and segment.bytes allows {size_bytes_max}"
            ),
            Self::Count { count, last_offset_delta } => {
                write!(f, "a batch of {count} records cannot have the last offset {last_offset_delta}")
            }
            Self::Control => f.write_str("only brokers write control records"),
            Self::Transactional => {
                f.write_str("the batch is part of a transaction, but the request has no transactional id")
            }
            Self::DeleteHorizon => f.write_str("only brokers set a delete horizon"),
            Self::Sequence { producer_id, producer_epoch, base_sequence } => write!(
                f,
                "producer {producer_id} with epoch {producer_epoch} cannot send a batch with sequence \
                 {base_sequence}"
            ),
            Self::TimestampType => f.write_str("only brokers date records by LogAppendTime"),
            Self::Records { index, fault } => write!(f, "record {index}: {fault}"),
            Self::Decompression { codec } => write!(f, "the records are not valid {codec} data"),
            Self::Bomb { decompressed_bytes_max } => {
                write!(f, "the records decompress to more than {decompressed_bytes_max} bytes")
            }
            Self::InvalidRecords(errors) => {
                write!(f, "the batch has records that are not valid")?;
                errors.first().map_or(Ok(()), |e| write!(f, ": record {}: {}", e.index, e.message))
            }
            Self::InvalidTimestamps(_) => {
                f.write_str("the batch has records whose timestamps are too far from the broker's clock")
            }
        }
    }
}

impl std::error::Error for BatchError {}
