//! The receipt that a restore stores to record its parameters. A repeated run reads it, and reports the restore
//! as already done only if the parameters match.

use crate::backup::BackupName;
use crate::sealed::{self, EnvelopeTag};
use crate::store::{Store, StoreError, StoreErrorKind};
use bytes::Bytes;
use highwater_core::config::ConfigMap;
use serde::{Deserialize, Serialize};

const TAG: EnvelopeTag = *b"HWrc";

/// The parameters of a restore, recorded in the object store so that a repeated command can recognise that the
/// same restore is already done. For a topic restore, the receipt is the body of the [marker
/// object](crate::garbage::RestoreHold) that protects the topic from garbage collection.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoreReceipt {
    /// The backup that was restored; `None` if a cluster reclaimed its store without restoring anything.
    pub backup: Option<BackupName>,
    /// Whether the operator selected the backup by a point in time.
    pub was_chosen_by_time: bool,
    /// The topic's name in the backup; `None` for a cluster restore.
    pub topic: Option<String>,
    /// The URL of the read-only source store, if the restore copied its objects from another store.
    pub copied_from: Option<String>,
    /// Whether the restore made the brokers download all records.
    pub download_all: bool,
    /// The topic settings that the operator specified for the restored topics.
    pub settings: ConfigMap,
}

impl RestoreReceipt {
    /// Returns the name of the object that records the parameters of a cluster restore. `generation` is the new
    /// cluster's sequence number among the owners of the store.
    pub fn name(generation: u32) -> String {
        format!("restores/{generation:04}")
    }

    /// Writes these restore parameters to the store as the object `name`, so that a repeated command can
    /// recognise that the restore is already done.
    pub async fn write(&self, store: &dyn Store, name: &str) -> Result<(), StoreError> {
        store.put(name, vec![sealed::seal(TAG, self)]).await
    }

    /// Reads the restore parameters that are recorded in the object `name`. Returns `None` if the object is
    /// missing or cannot be decoded; earlier releases did not write it. Any other store failure is an error.
    pub async fn read(store: &dyn Store, name: &str) -> Result<Option<Self>, StoreError> {
        let bytes = match store.get(name, None).await {
            Err(error) if error.kind == StoreErrorKind::NotFound => Bytes::new(),
            result => result?,
        };
        Ok(sealed::open(TAG, &bytes).ok())
    }
}
