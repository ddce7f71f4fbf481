//! Encodes and replays the records of `__share_group_state`. Each key starts with a two-byte record type, as in
//! Kafka's internal topics.
//!
//! | type | key | value |
//! | --- | --- | --- |
//! | 1 (head) | share partition | the owner epoch, leader epoch, revision and start offset |
//! | 2 (window) | share partition, window index | the record states in that window |
//!
//! Each value is self-contained, so ordinary compaction retains everything that replay needs.

use std::ops::RangeInclusive;

use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::{OwnerEpoch, PersistedShareState, ShareKey};
use crate::coordinator::{CoordinatorRecord, ReplayError};
use crate::ids::{LeaderEpoch, Offset};
use crate::share::{ShareStateWrite, StateRevision, StateWindow};
use crate::sorted::SortedMap;

const HEAD: i16 = 1;
const WINDOW: i16 = 2;

/// The range of record types that the share coordinator owns.
pub(super) const TYPES: RangeInclusive<i16> = HEAD..=WINDOW;

/// The format version, which is the first byte of every record value.
const VERSION: u8 = 0;

/// The value of a share partition's head record in `__share_group_state`: its fencing token, leader epoch,
/// revision and start offset. The delivery states of its records are stored in separate window records.
#[derive(Serialize, Deserialize)]
struct HeadValue {
    owner: OwnerEpoch,
    leader_epoch: LeaderEpoch,
    /// The revision (version number) of the state, and the share partition's start offset. `None` until a start
    /// offset is first set, and after the state was deleted.
    revision_and_start: Option<(u64, Offset)>,
}

/// Optional fields that follow the [`HeadValue`], a share partition's epochs and start offset, in a record of
/// `__share_group_state`. The first release with share groups neither writes nor reads them.
#[derive(Default, Serialize, Deserialize)]
struct HeadExtension {
    is_initial_partition: bool,
}

/// Builds a share partition's head record, which stores its fencing token for writes, leader epoch, revision
/// and start offset.
pub(super) fn head(key: &ShareKey, state: &PersistedShareState) -> CoordinatorRecord {
    let revision_and_start = state.revision_and_start.map(|(revision, start)| (revision.0, start));
    let head = HeadValue { owner: state.owner_epoch, leader_epoch: state.leader_epoch, revision_and_start };
    let value = match state.is_initial_partition {
        true => value_bytes(&(head, HeadExtension { is_initial_partition: true })),
        false => value_bytes(&head),
    };
    CoordinatorRecord { key: key_bytes(HEAD, key), value: Some(value) }
}

/// Builds the tombstone for a share partition's head record, which stores its start offset and its fencing
/// token for writes.
pub(super) fn head_tombstone(key: &ShareKey) -> CoordinatorRecord {
    CoordinatorRecord { key: key_bytes(HEAD, key), value: None }
}

/// Builds tombstones for all window records of a share partition. Each window record stores the delivery states
/// of one range of offsets.
pub(super) fn window_tombstones<'a>(
    key: &'a ShareKey,
    state: &'a PersistedShareState,
) -> impl Iterator<Item = CoordinatorRecord> + 'a {
    state
        .windows
        .iter()
        .map(move |window| CoordinatorRecord { key: key_bytes(WINDOW, &(key, window.index)), value: None })
}

/// Builds the records that persist a partition leader's update of a share partition: one with the new revision
/// and start offset, and a record or tombstone for each window (range of offsets) whose delivery states
/// changed.
pub(super) fn write(
    key: &ShareKey,
    state: &PersistedShareState,
    update: &ShareStateWrite,
) -> Vec<CoordinatorRecord> {
    let revision_and_start = Some((update.revision, update.start));
    let state = PersistedShareState {
        owner_epoch: state.owner_epoch,
        leader_epoch: state.leader_epoch,
        revision_and_start,
        ..PersistedShareState::default()
    };
    let removed = update.removed.iter().map(|index| (index, None));
    let written = update.windows.iter().map(|window| (&window.index, Some(value_bytes(window))));
    let windows = removed.chain(written);
    let windows =
        windows.map(|(index, value)| CoordinatorRecord { key: key_bytes(WINDOW, &(key, index)), value });
    std::iter::once(head(key, &state)).chain(windows).collect()
}

/// Applies a record of `__share_group_state` to `durable`. After compaction, a share partition's window records
/// (delivery states) may precede its head record (epochs and start offset), which is rewritten more often.
pub(super) fn replay(
    durable: &mut SortedMap<ShareKey, PersistedShareState>,
    record: &CoordinatorRecord,
) -> Result<(), ReplayError> {
    let kind = record.key.first_chunk().map(|kind| i16::from_be_bytes(*kind));
    let key = record.key.get(2..).unwrap_or_default();
    match kind.ok_or(ReplayError::Malformed("a key without a type"))? {
        HEAD => replay_head(durable, read(key)?, record.value.as_ref()),
        WINDOW => {
            let (key, index) = read(key)?;
            replay_window(durable, key, index, record.value.as_ref())
        }
        other => Err(ReplayError::UnknownType(other)),
    }
}

fn replay_head(
    durable: &mut SortedMap<ShareKey, PersistedShareState>,
    key: ShareKey,
    value: Option<&Bytes>,
) -> Result<(), ReplayError> {
    let Some(value) = value else {
        durable.remove(&key);
        return Ok(());
    };
    let (head, extension): (HeadValue, &[u8]) = read_value_prefix(value)?;
    let extension = if extension.is_empty() { HeadExtension::default() } else { read(extension)? };
    let state = durable.entry(key).or_default();
    (state.owner_epoch, state.leader_epoch) = (head.owner, head.leader_epoch);
    state.revision_and_start =
        head.revision_and_start.map(|(revision, start)| (StateRevision(revision), start));
    state.is_initial_partition = extension.is_initial_partition;
    Ok(())
}

fn replay_window(
    durable: &mut SortedMap<ShareKey, PersistedShareState>,
    key: ShareKey,
    index: i64,
    value: Option<&Bytes>,
) -> Result<(), ReplayError> {
    let Some(value) = value else {
        if let Some(state) = durable.get_mut(&key) {
            state.windows.retain(|window| window.index != index);
            if *state == PersistedShareState::default() {
                durable.remove(&key);
            }
        }
        return Ok(());
    };
    let window: StateWindow = read_value(value)?;
    let windows = &mut durable.entry(key).or_default().windows;
    match windows.binary_search_by_key(&index, |existing| existing.index) {
        Ok(position) => windows[position] = window,
        Err(position) => windows.insert(position, window),
    }
    Ok(())
}

fn key_bytes(kind: i16, key: &impl Serialize) -> Bytes {
    let mut bytes = kind.to_be_bytes().to_vec();
    bytes.extend(postcard::to_vec(key).expect("keys always serialize"));
    bytes.into()
}

fn value_bytes(value: &impl Serialize) -> Bytes {
    let mut bytes = vec![VERSION];
    bytes.extend(postcard::to_vec(value).expect("values always serialize"));
    bytes.into()
}

const MALFORMED: ReplayError = ReplayError::Malformed("bytes that are not what their type says");

fn read<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, ReplayError> {
    postcard::from_bytes(bytes).map_err(|_| MALFORMED)
}

fn read_value<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, ReplayError> {
    read_value_prefix(bytes).map(|(value, _)| value)
}

/// Decodes a versioned value from the start of `bytes`, and returns it with the remaining bytes.
fn read_value_prefix<T: DeserializeOwned>(bytes: &[u8]) -> Result<(T, &[u8]), ReplayError> {
    match bytes.split_first() {
        Some((&VERSION, value)) => postcard::take_from_bytes(value).map_err(|_| MALFORMED),
        _ => Err(ReplayError::Malformed("a value of another version")),
    }
}
