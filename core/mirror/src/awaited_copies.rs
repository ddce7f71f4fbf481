//! The topics that an earlier attempt has copied, and that a mirror should copy again.
//!
//! A source lists only the topics that the mirror's user may describe, so a topic that an ACL has hidden since the
//! earlier attempt looks deleted. The history knows its name, so the mirror can request the topic to distinguish the two.

use crate::finding::{FindingVerdict, HIDDEN_SINCE_EARLIER_COPY, MirrorFinding};
use crate::message::MirrorRejection;
use crate::plan::format_name_list;
use crate::selection::{MirrorSelection, TopicDecision, selection_of};
use highwater_core::ids::TopicId;
use highwater_core::metadata::{CopiedRule, MetadataImage, MirrorRecord, Record};
use highwater_core::sorted::{SortedMap, SortedSet};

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

/// Plans to reserve the names of `topics`, which are about to be deleted, for their mirrors. Otherwise, any mirror that
/// selects a name could copy the topic again, with other options and groups.
pub fn reserve_names(image: &MetadataImage, topics: &[TopicId]) -> Vec<Record> {
    let mirrors = image.mirrors();
    let mut records = Vec::new();
    for (topic, copy) in topics.iter().filter_map(|id| image.topic_by_id(*id).zip(mirrors.topic(*id))) {
        let record = |mirror: &str, is_present| {
            let rule = CopiedRule::ReservedName(topic.name.to_string());
            Record::Mirror(MirrorRecord::Rule(mirror.to_owned(), rule, is_present))
        };
        records.extend(mirrors.siblings(&copy.mirror).map(|sibling| record(sibling, false)));
        records.push(record(&copy.mirror, true));
    }
    records
}

/// Maps each missing topic that another mirror of the source will copy again to the name of that mirror.
pub(crate) fn reserved_by_siblings(image: &MetadataImage, mirror: &str) -> SortedMap<String, String> {
    let mut reserved = SortedMap::new();
    for sibling in image.mirrors().siblings(mirror) {
        let names = image.mirrors().rules_of(sibling).filter_map(|rule| match rule {
            CopiedRule::ReservedName(name) if image.topic(name).is_none() => Some(name),
            _ => None,
        });
        let names = Vec::from_iter(names);
        // Compiling the patterns is too slow for every round.
        let Some(selection) = (!names.is_empty()).then(|| selection_of(image, sibling)).flatten() else {
            continue;
        };
        let selected =
            names.into_iter().filter(|name| selection.decide_topic(name, false) == TopicDecision::Copied);
        reserved.extend(selected.map(|name| (name.clone(), sibling.to_owned())));
    }
    reserved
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
