//! The topics that an earlier attempt has copied, and that a mirror should copy again.
//!
//! A source lists only the topics that the mirror's user may describe, so a topic that an ACL has hidden since the
//! earlier attempt looks deleted. The history knows its name, so the mirror can request the topic to distinguish the two.

use crate::finding::{FindingVerdict, HIDDEN_SINCE_EARLIER_COPY, MirrorFinding};
use crate::message::MirrorRejection;
use crate::plan::format_name_list;
use crate::selection::{MirrorSelection, TopicDecision};
use highwater_core::metadata::{CopiedRule, MetadataImage};
use highwater_core::sorted::SortedSet;

/// Returns the selected topics of the source `cluster_id` whose copies have been deleted in the target.
pub fn awaited_copies(
    image: &MetadataImage,
    cluster_id: &str,
    selection: &MirrorSelection,
) -> SortedSet<String> {
    let names = image.mirrors().history().rules_of(cluster_id).filter_map(|rule| match rule {
        CopiedRule::DeletedCopy(name) | CopiedRule::MigratedName(name) => Some(name),
        _ => None,
    });
    let is_awaited = |name: &&String| {
        image.topic(name).is_none() && selection.decide_topic(name, false) == TopicDecision::Copied
    };
    names.filter(is_awaited).cloned().collect()
}

/// Reports an awaited `topic` that the source refuses to describe. Kafka does so whether or not the topic exists.
pub fn hidden_topic_finding(topic: &str) -> MirrorFinding {
    let text = format!(
        "{HIDDEN_SINCE_EARLIER_COPY} Give that user the read and describe-configs permissions on it at the source. If \
         the source has deleted the topic, leave it out with --exclude-topics."
    );
    MirrorFinding::for_topic(FindingVerdict::Differs, topic, text)
}

/// Rejects the promotion of an entire mirror if it still awaits copies, and `failure` keeps it from reading the source.
pub fn check_none_awaited(awaited: &SortedSet<String>, failure: &str) -> Result<(), MirrorRejection> {
    if awaited.is_empty() {
        return Ok(());
    }
    Err(MirrorRejection::invalid(format!(
        "Nothing is promoted, because these selected topics were deleted here and have no new copy: {}. Repeat the \
         command once the mirror can read the source, or name the other topics.\n{failure}",
        format_name_list(&Vec::from_iter(awaited))
    )))
}
