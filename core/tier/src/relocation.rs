//! The notice that a cluster leaves in its old store after it has moved to another one. It keeps a restore from
//! mistaking the old store's last backup for the cluster's latest state.
//!
//! A notice applies only while its store has no backup from after the move. It therefore has no effect in the new
//! store, if an operator copies it there, and it lapses when the cluster moves back or a restored cluster takes the
//! store over. No rule compares URLs, because one store can have several.
//!
//! The process that held the old store's lease writes the notice. If that process could not, the command
//! `highwater backup mark-moved` writes the notice once the lease has expired or was released.

use crate::backup::{self, BackupName};
use crate::history::History;
use crate::lease::{self, Lease};
use crate::ownership::{self, OwnershipError};
use crate::sealed::{self, EnvelopeTag};
use crate::store::{Store, StoreError, StoreErrorKind};
use highwater_core::ids::Offset;
use highwater_core::time::Timestamp;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// The notice's object name. No release lists or deletes objects under this prefix.
pub const NOTICE_OBJECT: &str = "moved/notice";

const TAG: EnvelopeTag = *b"HWmv";

/// Records that the owner of a store now writes to another store.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MoveNotice {
    pub cluster_id: String,
    /// The new store's URL. The settings reject a URL or an endpoint that contains a secret.
    pub url: String,
    /// The new store's `highwater.tiering.endpoint`.
    pub endpoint: Option<String>,
    /// The time at which the cluster stopped using the old store.
    pub moved_at: Timestamp,
    /// The cluster's ownership generation in the old store.
    pub generation: u32,
    /// The metadata offset at the move. Acquiring the new store's lease commits records, so later backups exceed it.
    pub offset: Offset,
}

/// The result of [`MoveNotice::publish`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NoticeOutcome {
    Written,
    /// The old store is empty, has another writer, or is the new store under another URL.
    NotLeaseHolder,
    /// The new store has no backup from after the move yet.
    AwaitingBackup,
}

/// The reason why [`MoveNotice::from_stores`] cannot confirm a move.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum MoveError {
    #[error("the old store cannot be read: {0}")]
    OldStore(OwnershipError),
    #[error("the new store cannot be read: {0}")]
    NewStore(OwnershipError),
    #[error(
        "the old store has no backups. Its URL must be the former highwater.tiering.url, with its prefix"
    )]
    NoBackups,
    #[error(
        "the old store belongs to the cluster {0}, which has never owned the new store. Check both URLs; \
         `highwater backup status` shows the store that a cluster uses"
    )]
    OtherCluster(String),
    #[error(
        "the new store has no later backup than the old one. Check the order of the stores, and run \
         `highwater backup now`"
    )]
    NoLaterBackup,
    #[error(
        "a cluster still holds the lease on the old store. Restart every node with the new URL, and repeat the \
         command after {} s", .0.as_secs() + 1
    )]
    StillLeased(Duration),
}

impl MoveNotice {
    /// Builds the notice for a move that an operator reports, if the stores confirm it. `url` and `endpoint` locate
    /// `new`. The notice lapses with the next backup in `old`, so a wrong report cannot hide later backups.
    pub async fn from_stores(
        old: &dyn Store,
        new: &dyn Store,
        url: String,
        endpoint: Option<String>,
        now: Timestamp,
    ) -> Result<Self, MoveError> {
        let old_error = |error| MoveError::OldStore(OwnershipError::Store(error));
        let new_error = |error| MoveError::NewStore(OwnershipError::Store(error));
        // In this order, one store under two URLs never appears to be ahead of itself.
        let newest = backup::list(new).await.map_err(new_error)?.pop();
        let last = backup::list(old).await.map_err(old_error)?.pop().ok_or(MoveError::NoBackups)?;
        let owner = ownership::identify_owner(old).await.map_err(MoveError::OldStore)?;
        let marker = owner.ok_or(MoveError::NoBackups)?.marker;
        if !ownership::has_owned(new, &marker.owner).await.map_err(new_error)? {
            return Err(MoveError::OtherCluster(marker.owner.cluster_id));
        }
        let lease =
            lease::newest(old, marker.generation, None).await.map_err(old_error)?.and_then(Result::ok);
        let notice = Self {
            cluster_id: marker.owner.cluster_id,
            url,
            endpoint,
            moved_at: lease.map_or(last.time, |lease| lease.renewed_at.max(last.time)),
            generation: last.generation,
            offset: last.offset,
        };
        if !newest.is_some_and(|newest| notice.precedes(newest)) {
            return Err(MoveError::NoLaterBackup);
        }
        match lease {
            Some(lease) if !lease.is_released && lease.age(now) < lease.duration() => {
                Err(MoveError::StillLeased(lease.duration()))
            }
            _ => Ok(notice),
        }
    }

    /// Writes the notice to the `old` store.
    pub async fn write(&self, old: &dyn Store) -> Result<(), StoreError> {
        old.put(NOTICE_OBJECT, vec![sealed::seal(TAG, self)]).await
    }

    fn precedes(&self, backup: BackupName) -> bool {
        (self.generation, self.offset) < (backup.generation, backup.offset)
    }

    /// Releases `held`, the caller's lease on the `old` store, and writes the notice there. Safe to retry.
    pub async fn publish(
        &self,
        held: Lease,
        old: &dyn Store,
        new: &dyn Store,
    ) -> Result<NoticeOutcome, StoreError> {
        let stored = lease::newest(old, held.generation, Some(held.term)).await?;
        if !matches!(stored, Some(Ok(stored)) if stored.token == held.token)
            || ownership::is_superseded(old, held.generation).await?
        {
            return Ok(NoticeOutcome::NotLeaseHolder);
        }
        if !backup::list(new).await?.pop().is_some_and(|newest| self.precedes(newest)) {
            return Ok(NoticeOutcome::AwaitingBackup);
        }
        Lease { is_released: true, ..held }.write(old).await?;
        self.write(old).await?;
        Ok(NoticeOutcome::Written)
    }
}

/// A move since which no cluster has written a backup to the old store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoreMove {
    pub notice: MoveNotice,
    /// The old store's newest backup.
    pub last_backup: BackupName,
    /// The branch that continues in the new store.
    branch: u32,
}

impl StoreMove {
    /// Reads the notice in `store`, whose backups are `history`. Returns `None` if there is none or it has lapsed.
    pub async fn find(store: &dyn Store, history: &History) -> Result<Option<Self>, StoreError> {
        let bytes = match store.get(NOTICE_OBJECT, None).await {
            Err(error) if error.kind == StoreErrorKind::NotFound => return Ok(None),
            result => result?,
        };
        let notice: MoveNotice = sealed::open(TAG, &bytes).map_err(|error| {
            let message = format!(
                "{NOTICE_OBJECT} cannot be read: {error}. The cluster may have moved to another store; to use this \
                 store anyway, delete that object"
            );
            StoreError::new(StoreErrorKind::Rejected, message)
        })?;
        let ends = history.branches.iter().filter_map(|branch| Some((*branch.backups.last()?, branch.id)));
        let newest = ends.max().filter(|(backup, _)| !notice.precedes(*backup));
        Ok(newest.map(|(last_backup, branch)| Self { notice, last_backup, branch }))
    }

    /// Whether only the new store can have the state of `branch` at the time `at`. `None` means the latest state.
    pub fn needs_new_store(&self, at: Option<Timestamp>, branch: Option<u32>) -> bool {
        // An earlier controller with a fast clock may have written the last backup.
        branch.is_none_or(|id| id == self.branch)
            && at.is_none_or(|at| at > self.notice.moved_at && at != self.last_backup.time)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::memory::{MemoryStore, run_ready};
    use highwater_core::ids::BrokerId;
    use highwater_core::sorted::SortedMap;

    const HELD: Lease = Lease {
        generation: 0,
        term: 0,
        token: 7,
        node: BrokerId(1),
        renewals: 0,
        renewed_at: Timestamp(0),
        interval: Duration::from_secs(10),
        is_released: false,
    };

    fn publish(old: &MemoryStore, new: &MemoryStore) -> NoticeOutcome {
        let notice = MoveNotice {
            cluster_id: "east".to_owned(),
            url: "s3://new".to_owned(),
            endpoint: None,
            moved_at: Timestamp(100),
            generation: 0,
            offset: Offset(10),
        };
        run_ready(notice.publish(HELD, old, new)).unwrap()
    }

    fn add_backup(store: &MemoryStore, generation: u32, offset: Offset) {
        let name = BackupName { generation, offset, time: Timestamp(200) };
        run_ready(store.put(&name.to_string(), Vec::new())).unwrap();
    }

    fn leased_store(backup_offset: Offset) -> MemoryStore {
        let store = MemoryStore::default();
        run_ready(HELD.write(&store)).unwrap();
        add_backup(&store, 0, backup_offset);
        store
    }

    fn find(store: &MemoryStore) -> Result<Option<StoreMove>, StoreError> {
        let history = History::new(&run_ready(backup::list(store)).unwrap(), SortedMap::new());
        run_ready(StoreMove::find(store, &history))
    }

    #[test]
    fn a_notice_applies_until_the_cluster_returns_or_is_restored() {
        for (generation, offset) in [(0, Offset(11)), (1, Offset(2))] {
            let old = leased_store(Offset(10));
            assert_eq!(publish(&old, &leased_store(Offset(10))), NoticeOutcome::AwaitingBackup);
            assert_eq!(find(&old), Ok(None));
            assert_eq!(publish(&old, &leased_store(Offset(11))), NoticeOutcome::Written);
            assert!(run_ready(lease::newest(&old, 0, None)).unwrap().unwrap().unwrap().is_released);

            let moved = find(&old).unwrap().unwrap();
            assert_eq!(
                [None, Some(0), Some(1)].map(|id| moved.needs_new_store(None, id)),
                [true, true, false]
            );
            assert_eq!(
                [100, 101, 200].map(|ms| moved.needs_new_store(Some(Timestamp(ms)), None)),
                [false, true, false]
            );
            add_backup(&old, generation, offset);
            assert_eq!(find(&old), Ok(None));
        }
    }

    #[test]
    fn a_store_that_is_empty_or_has_another_writer_gets_no_notice() {
        let leased_again = leased_store(Offset(10));
        run_ready(Lease { term: 1, token: 8, ..HELD }.write(&leased_again)).unwrap();
        let taken_over = leased_store(Offset(10));
        run_ready(taken_over.put(&ownership::marker_name(1), Vec::new())).unwrap();
        for old in [MemoryStore::default(), leased_again, taken_over] {
            let before = old.objects();
            assert_eq!(publish(&old, &leased_store(Offset(11))), NoticeOutcome::NotLeaseHolder);
            assert_eq!(old.objects(), before);
        }
    }

    #[test]
    fn a_reported_move_needs_the_same_owner_a_later_backup_and_an_expired_lease() {
        let owned_store = |mark, offset| {
            let store = leased_store(Offset(offset));
            let owner = ownership::StoreOwner { cluster_id: "east".to_owned(), mark };
            let marker = ownership::OwnershipMarker { generation: 0, owner, created_at: Timestamp(0) };
            run_ready(ownership::rewrite_marker(&store, &marker)).unwrap();
            store
        };
        let check = |old: &MemoryStore, new: &MemoryStore, ms| {
            run_ready(MoveNotice::from_stores(old, new, "s3://new".to_owned(), None, Timestamp(ms)))
        };
        let (old, new) = (owned_store(1, 10), owned_store(1, 11));
        assert_eq!(check(&MemoryStore::default(), &new, 31_000), Err(MoveError::NoBackups));
        assert_eq!(check(&old, &owned_store(2, 11), 31_000), Err(MoveError::OtherCluster("east".to_owned())));
        assert_eq!(check(&old, &old, 31_000), Err(MoveError::NoLaterBackup));
        assert_eq!(check(&new, &old, 31_000), Err(MoveError::NoLaterBackup));
        assert_eq!(check(&old, &new, 30_999), Err(MoveError::StillLeased(HELD.duration())));

        run_ready(check(&old, &new, 31_000).unwrap().write(&old)).unwrap();
        assert!(find(&old).unwrap().is_some());
        add_backup(&old, 0, Offset(11));
        assert_eq!(find(&old), Ok(None));
    }

    #[test]
    fn a_damaged_notice_is_reported() {
        let old = leased_store(Offset(10));
        run_ready(old.put(NOTICE_OBJECT, Vec::new())).unwrap();
        assert!(find(&old).unwrap_err().message.contains("delete that object"));
    }
}
