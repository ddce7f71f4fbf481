//! The errors of starting and stopping a broker.

use highwater::controller::MetadataError;
use highwater::log::{Corruption, DataDirError, LogError};
use highwater_core::batch;
use highwater_core::ids::{LeaderEpoch, Offset};
use highwater_core::metadata::RecordError;
use std::io;
use std::path::PathBuf;

has_traits!(MetadataError: std::error::Error + Send + Sync);

fn metadata_error_shape(it: MetadataError) {
    match it {
        MetadataError::Log(a) => drop::<LogError>(a),
        MetadataError::Batch(a) => drop::<batch::BatchError>(a),
        MetadataError::Record(a, b) => drop::<(Offset, RecordError)>((a, b)),
        MetadataError::Control(a) => drop::<Offset>(a),
        MetadataError::Epochs(a) => drop::<Offset>(a),
        MetadataError::DataDir(a) => drop::<DataDirError>(a),
        MetadataError::Vote(a) => drop::<io::Error>(a),
        MetadataError::Snapshot(a) => drop::<io::Error>(a),
        MetadataError::SnapshotMissing(a) => drop::<Offset>(a),
    }
}

has_traits!(DataDirError: std::error::Error + Send + Sync);

fn data_dir_error_shape(it: DataDirError) {
    match it {
        DataDirError::Io { what, path, source } => {
            drop::<(&'static str, PathBuf, io::Error)>((what, path, source));
        }
        DataDirError::InUse(a) => drop::<PathBuf>(a),
        DataDirError::FormatTooNew { path, found } => drop::<(PathBuf, String)>((path, found)),
        DataDirError::Formatted(a) => drop::<PathBuf>(a),
        DataDirError::Foreign { path, cause } => drop::<(PathBuf, String)>((path, cause)),
        DataDirError::WrongOwner { path, what, found, wanted } => {
            drop::<(PathBuf, &'static str, String, String)>((path, what, found, wanted));
        }
        DataDirError::Corrupt(a) => drop::<LogError>(a),
    }
}

has_traits!(LogError: std::error::Error + Send + Sync);

fn log_error_shape(it: LogError) {
    match it {
        LogError::Io { what, path, source } => {
            drop::<(&'static str, PathBuf, io::Error)>((what, path, source));
        }
        LogError::Poisoned { cause } => drop::<(String,)>((cause,)),
        LogError::OutOfOrder { base_offset, epoch, end, epoch_last } => {
            drop::<(Offset, LeaderEpoch, Offset, LeaderEpoch)>((base_offset, epoch, end, epoch_last));
        }
        LogError::OutOfRange { offset, start, end } => drop::<(Offset, Offset, Offset)>((offset, start, end)),
        LogError::Corrupt(a) => drop::<Corruption>(a),
    }
}
