//! Finds the running groups that may start in a later stage's topic before their offsets arrive.
//!
//! librdkafka leaves a missing topic out of its subscription, so only a group's offsets at the source show that it may
//! read that topic as soon as the copy exists.

use crate::offsets::SourceGroup;
use crate::plan::format_name_list;
use crate::selection::{MirrorSelection, selection_of};
use highwater_core::metadata::MetadataImage;
use highwater_core::sorted::SortedSet;

/// Returns a line for each of the groups `running_here` that has offsets at the source in topics which `selection` adds to
/// the mirror `name`. Omits a group that also has members at the source, because those members read these topics.
pub fn describe(
    image: &MetadataImage,
    name: &str,
    selection: &MirrorSelection,
    source_groups: &[SourceGroup],
    running_here: &[String],
) -> Vec<String> {
    let previous = selection_of(image, name);
    let is_added =
        |topic: &&str| selection.adds_topic(topic, previous.as_ref()) && image.topic(topic).is_none();
    let mut lines = Vec::new();
    for group in source_groups.iter().filter(|group| !group.has_members && running_here.contains(&group.id)) {
        let topics = SortedSet::from_iter(group.offsets.iter().map(|it| it.topic.as_str()).filter(is_added));
        if !topics.is_empty() {
            lines.push(format!("{}: {}", group.id, format_name_list(&Vec::from_iter(topics))));
        }
    }
    lines
}
