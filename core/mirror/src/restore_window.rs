//! Keeps a waiting consumer from starting in a new copy just before its saved offsets are restored.
//!
//! Such a consumer would start by its `auto.offset.reset`. The wait is limited, because a client waits with all of its
//! topics, and a large copy may take hours. The mirror reports a group that starts after the limit.

use crate::rollback::{is_awaiting_restore, key_for};
use highwater_core::ids::TopicId;
use highwater_core::metadata::{CommitOrigin, MetadataImage};
use highwater_core::time::Timestamp;

/// How long after the creation of a copy its groups wait. It is below the Java consumer's `default.api.timeout.ms`.
const RESTORE_WINDOW_MS: i64 = 30_000;

/// Whether a coordinator must have `group` repeat a request for its committed offsets in the topic `id`.
pub fn is_restore_imminent(image: &MetadataImage, group: &str, id: TopicId, now: Timestamp) -> bool {
    let Some((topic, copy)) = image.topic_by_id(id).zip(image.mirrors().topic(id)) else { return false };
    // A copy gets this time at its creation, and a later one only when it has caught up.
    let is_new = copy.caught_up_at.is_some_and(|since| now.ms_since(since).abs() < RESTORE_WINDOW_MS);
    let is_paused = copy.is_paused || image.mirrors().get(&copy.mirror).is_none_or(|it| it.is_paused);
    if !is_new || is_paused || copy.phase.is_writable() {
        return false;
    }
    key_for(image, id, group, CommitOrigin::Target).is_some_and(|key| {
        let saved = image.mirrors().history().offsets(&key);
        saved.is_some_and(|saved| is_awaiting_restore(&key, saved, topic) && !saved.offsets.is_empty())
    })
}
