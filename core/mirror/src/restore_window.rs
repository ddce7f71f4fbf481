//! Keeps a consumer from starting in a new copy before its saved offsets are restored.
//!
//! Such a consumer would start by its `auto.offset.reset`, or at the source's older offsets. A client waits with all
//! topics of its request, and a large copy may take hours, so the wait is limited if the request has other topics too.
//! The mirror reports a group that starts after the limit.

use crate::rollback::{is_awaiting_restore, key_for};
use highwater_core::ids::TopicId;
use highwater_core::metadata::{CommitOrigin, MetadataImage, MirrorTopic};
use highwater_core::sorted::SortedMap;
use highwater_core::time::Timestamp;

/// How long after the creation of a copy, or after it has caught up, a request with other topics waits.
const RESTORE_WINDOW_MS: i64 = 30_000;

/// Whether a coordinator must have `group` repeat a request for its committed offsets in `topics`.
pub fn must_await_restore(
    image: &MetadataImage,
    group: &str,
    topics: impl Iterator<Item = TopicId>,
    now: Timestamp,
) -> bool {
    let mut has_pending_copy = false;
    let mut has_other_topic = false;
    for id in topics {
        match pending_copy(image, group, id) {
            Some(copy) if is_within_window(copy, now) => return true,
            Some(_) => has_pending_copy = true,
            None => has_other_topic = true,
        }
    }
    has_pending_copy && !has_other_topic
}

/// Returns the names of those `topics` in which each group waits for its saved offsets, by group id. A member that waits
/// has read nothing, so it must not make the mirror discard them.
pub fn waiting_groups(
    image: &MetadataImage,
    topics: &SortedMap<String, TopicId>,
) -> SortedMap<String, Vec<String>> {
    let mut waiting: SortedMap<String, Vec<String>> = SortedMap::new();
    for (key, saved) in image.mirrors().history().target_offsets() {
        if topics.get(&saved.topic).is_some_and(|id| pending_copy(image, &key.group, *id).is_some()) {
            waiting.entry(key.group.clone()).or_default().push(saved.topic.clone());
        }
    }
    waiting
}

/// A copy gets `caught_up_at` at its creation, and a later value only when it has caught up.
fn is_within_window(copy: &MirrorTopic, now: Timestamp) -> bool {
    copy.caught_up_at.is_some_and(|since| now.ms_since(since).abs() < RESTORE_WINDOW_MS)
}

/// Returns the copy `id` if a running mirror will restore offsets of `group` in it.
fn pending_copy<'a>(image: &'a MetadataImage, group: &str, id: TopicId) -> Option<&'a MirrorTopic> {
    let copy = image.mirrors().topic(id)?;
    let is_running =
        !copy.is_paused && !image.mirrors().get(&copy.mirror)?.is_paused && !copy.phase.is_writable();
    let has_stopped = !image.mirrors().stopped_partitions(id).is_empty();
    let key = key_for(image, id, group, CommitOrigin::Target)?;
    let saved = image.mirrors().history().offsets(&key)?;
    let is_pending = is_awaiting_restore(&key, saved, image.topic_by_id(id)?) && !saved.offsets.is_empty();
    (is_running && !has_stopped && is_pending).then_some(&**copy)
}
