//! Error types of the embedded broker that no earlier folder names.

use highwater::controller::{InitialControllerError, MetadataError};
use highwater::log::{Corruption, DataDirError, LogError};
use highwater::node::StartError;
use highwater_client::{ErrorCode, Offset};
use highwater_core::batch::{BatchError, RecordError};
use std::path::PathBuf;

has_traits!(StartError: From<DataDirError> + From<MetadataError> + From<LogError>);

fn log_error_is_disk_full(it: &LogError) -> bool {
    LogError::is_disk_full(it)
}

has_traits!(MetadataError: From<LogError>);

has_traits!(Corruption: Clone + std::fmt::Debug + Eq + std::fmt::Display + Send + Sync);

fn corruption_shape(it: Corruption) {
    let Corruption { path, position, offset, cause } = it;
    let _: PathBuf = path;
    let _: u64 = position;
    let _: Offset = offset;
    let _: String = cause;
}

has_traits!(InitialControllerError: Clone + Eq + std::error::Error + Send + Sync);

has_traits!(BatchError: Clone + Eq + std::error::Error + Send + Sync);

fn batch_error_shape(it: BatchError) {
    match it {
        BatchError::Length(a) => drop::<i32>(a),
        BatchError::Magic(a) => drop::<i8>(a),
        BatchError::OldFormat(a) => drop::<i8>(a),
        BatchError::Crc { stated } => drop::<u32>(stated),
        BatchError::UnknownCodec(a) => drop::<i16>(a),
        BatchError::BaseOffset(a) => drop::<i64>(a),
        BatchError::TooLarge { size_bytes, size_bytes_max } => {
            drop::<(usize, usize)>((size_bytes, size_bytes_max));
        }
        BatchError::LargerThanSegment { size_bytes, size_bytes_max } => {
            drop::<(usize, usize)>((size_bytes, size_bytes_max));
        }
        BatchError::Count { count, last_offset_delta } => drop::<(i32, i32)>((count, last_offset_delta)),
        BatchError::Sequence { producer_id, producer_epoch, base_sequence } => {
            drop::<(i64, i16, i32)>((producer_id, producer_epoch, base_sequence));
        }
        BatchError::Records { index, fault } => drop::<(i32, &'static str)>((index, fault)),
        BatchError::Decompression { codec } => drop::<&'static str>(codec),
        BatchError::Bomb { decompressed_bytes_max } => drop::<u64>(decompressed_bytes_max),
        BatchError::InvalidRecords(a) => drop::<Vec<RecordError>>(a),
        BatchError::InvalidTimestamps(a) => drop::<Vec<RecordError>>(a),
        BatchError::Missing
        | BatchError::Several
        | BatchError::ZstdTooOld
        | BatchError::Control
        | BatchError::Transactional
        | BatchError::DeleteHorizon
        | BatchError::TimestampType => {}
    }
}

const fn batch_error_code(it: &BatchError) -> ErrorCode {
    BatchError::code(it)
}

fn batch_error_record_errors(it: &BatchError) -> &[RecordError] {
    BatchError::record_errors(it)
}

has_traits!(highwater_core::metadata::RecordError: Copy + Eq + std::error::Error + Send + Sync);

fn record_error_shape(it: highwater_core::metadata::RecordError) {
    match it {
        highwater_core::metadata::RecordError::Version(a) => drop::<u8>(a),
        highwater_core::metadata::RecordError::Empty | highwater_core::metadata::RecordError::Malformed => {}
    }
}

has_traits!(RecordError: Clone + std::fmt::Debug + Eq + Send + Sync);

fn batch_record_error_shape(it: RecordError) {
    let RecordError { index, message } = it;
    let _: i32 = index;
    let _: String = message;
}
