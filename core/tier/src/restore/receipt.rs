//! What a restore was asked for. A second run reads it, so that it says "done" only of the same request.

use crate::backup::BackupName;
use crate::sealed::{self, Tag};
use crate::store::{Store, StoreError, StoreErrorKind};
use bytes::Bytes;
use highwater_core::config::ConfigMap;
use serde::{Deserialize, Serialize};

const TAG: Tag = *b"HWrc";

/// See the [module](self). That of a topic is the body of its [hold](crate::garbage::Hold).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Receipt {
    /// The backup; `None` where a cluster has taken its store back, and restored nothing.
    pub backup: Option<BackupName>,
    /// Whether a time has chosen the backup.
    pub was_chosen_by_time: bool,
    /// The name that the topic had.
    pub topic: Option<String>,
    /// The store that was only read.
    pub copied_from: Option<String>,
    /// Whether all records were downloaded.
    pub downloads_all: bool,
    /// The settings that topics were given.
    pub settings: ConfigMap,
}

impl Receipt {
    /// The name of the receipt of a whole cluster.
    pub fn name(generation: u32) -> String {
        format!("restores/{generation:04}")
    }

    /// Writes it under a name.
    pub async fn write(&self, store: &dyn Store, name: &str) -> Result<(), StoreError> {
        store.put(name, vec![sealed::seal(TAG, self)]).await
    }

    /// `None` if there is none that can be read: earlier releases wrote none.
    pub async fn read(store: &dyn Store, name: &str) -> Result<Option<Self>, StoreError> {
        let bytes = match store.get(name, None).await {
            Err(error) if error.kind == StoreErrorKind::NotFound => Bytes::new(),
            got => got?,
        };
        Ok(sealed::open(TAG, &bytes).ok())
    }
}
