//! Reads and writes the file `quorum-state`, which holds this node's epoch and vote in the metadata quorum.
//! Both must survive every crash.
//!
//! ```text
//!  "HWQS" │ version u8 │ postcard of vote, committed, and perhaps replica │ CRC-32C of everything before, big-endian
//! ```
//!
//! The file is replaced atomically: write a new file, sync it, rename it, and sync the directory. A damaged
//! file is reported and never treated as "no vote yet", because a second vote in the same epoch could elect two
//! leaders.

use crate::storage::disk::{Disk, OpenMode, is_full, read_all, replace_file};
use highwater_core::batch::crc32c;
use highwater_core::ids::{DirectoryId, Offset};
use highwater_core::quorum::VoteRecord;
use std::io;
use std::path::Path;

/// The name of the vote file in the data directory.
pub(crate) const QUORUM_STATE_FILE: &str = "quorum-state";

const MAGIC: [u8; 4] = *b"HWQS";
const VERSION: u8 = 0;
const BYTES_MAX: u64 = 4096;

/// The contents of the vote file, `quorum-state`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct VoteState {
    pub(super) vote: VoteRecord,
    /// An offset below which all metadata records are known to be committed, so that the next startup need not
    /// wait to learn that from the leader.
    pub(super) committed: Offset,
    /// The directory id that identifies this node in the metadata quorum, or `None` if that is the data
    /// directory's id. A node takes a new id when it finds its vote file or metadata log damaged, because it
    /// must not vote under its old identity. Earlier releases neither write nor read this field.
    pub(super) replica: Option<DirectoryId>,
}

/// Whether an error from [`read`] means that the vote file is damaged.
pub(super) fn is_damage(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::InvalidData
}

/// Reads the vote file. Returns `None` if it does not exist, and an error if it is damaged or a newer release
/// wrote it.
pub(super) fn read(disk: &dyn Disk, data_dir: &Path) -> io::Result<Option<VoteState>> {
    let path = data_dir.join(QUORUM_STATE_FILE);
    let bytes = match read_all(disk, &path, BYTES_MAX) {
        Ok(bytes) => bytes,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(error),
    };
    let damaged = |message: &str| io::Error::new(io::ErrorKind::InvalidData, message.to_owned());
    let (content, crc) =
        bytes.split_last_chunk::<4>().ok_or_else(|| damaged("the file with this node's vote is cut off"))?;
    if u32::from_be_bytes(*crc) != crc32c(content) {
        return Err(damaged("the file with this node's vote is damaged"));
    }
    let body =
        content.strip_prefix(&MAGIC).ok_or_else(|| damaged("the file with this node's vote is none"))?;
    match body.split_first() {
        Some((&VERSION, fields)) => match postcard::take_from_bytes(fields) {
            Ok(((vote, committed), remainder)) => {
                let replica = postcard::take_from_bytes(remainder).ok().map(|(replica, _)| replica);
                Ok(Some(VoteState { vote, committed, replica }))
            }
            Err(_) => Err(damaged("the file with this node's vote cannot be read")),
        },
        _ => Err(io::Error::other("the file with this node's vote was written by a newer release")),
    }
}

/// Replaces the vote file atomically or, if the disk is full, overwrites it in place. The new contents are
/// durable when this function returns `Ok`.
pub(super) fn write(disk: &dyn Disk, data_dir: &Path, state: VoteState) -> io::Result<()> {
    let mut bytes = MAGIC.to_vec();
    bytes.push(VERSION);
    let VoteState { vote, committed, replica } = state;
    let written = match replica {
        Some(replica) => postcard::serialize_with_flavor(&(vote, committed, replica), bytes),
        None => postcard::serialize_with_flavor(&(vote, committed), bytes),
    };
    let mut bytes = written.expect("postcard can encode every vote");
    let crc = crc32c(&bytes);
    bytes.extend_from_slice(&crc.to_be_bytes());
    let path = data_dir.join(QUORUM_STATE_FILE);
    match replace_file(disk, &path, &bytes) {
        Err(error) if is_full(&error) => overwrite(disk, &path, &bytes).map_err(|_| error),
        replaced => replaced,
    }
}

/// Overwrites the vote file in place, for a disk without a free block: a voter must still be able to elect the
/// controller that deletes topics. A crash during the write may tear the file. The checksum detects that, and
/// the node then gives up its vote until it has caught up.
fn overwrite(disk: &dyn Disk, path: &Path, bytes: &[u8]) -> io::Result<()> {
    let file = disk.open(path, OpenMode::Write)?;
    file.write_now(0, bytes)?;
    file.truncate(bytes.len() as u64)?;
    file.sync_now()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::disk::RealDisk;
    use highwater_core::ids::{BrokerId, LeaderEpoch};
    use highwater_core::quorum::ReplicaKey;

    #[test]
    fn vote_round_trips_and_damage_is_an_error() {
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(read(&RealDisk, dir.path()).unwrap(), None);
        let voted_for = Some(ReplicaKey { id: BrokerId(2), directory_id: DirectoryId([7; 16]) });
        let vote = VoteRecord { epoch: LeaderEpoch(300), voted_for };
        for replica in [None, Some(DirectoryId([9; 16]))] {
            let state = VoteState { vote, committed: Offset(70), replica };
            write(&RealDisk, dir.path(), state).unwrap();
            assert_eq!(read(&RealDisk, dir.path()).unwrap(), Some(state));
        }

        let path = dir.path().join(QUORUM_STATE_FILE);
        let good = std::fs::read(&path).unwrap();
        for position in 0..good.len() {
            let mut bad = good.clone();
            bad[position] ^= 0x20;
            std::fs::write(&path, &bad).unwrap();
            assert!(read(&RealDisk, dir.path()).is_err(), "byte {position}");
            std::fs::write(&path, &good[..position]).unwrap();
            assert!(read(&RealDisk, dir.path()).is_err(), "truncated at {position}");
        }
    }
}
