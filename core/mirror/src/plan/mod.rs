//! Plans the metadata records for the operator's mirror commands and for changes at the source. The functions
//! only read the metadata image; the active controller appends the records that they return.

mod acls;
mod consumers;
mod defaults;
mod definition;
mod follow;
mod opening;
mod pausing;
mod progress;
mod values;

pub use consumers::note_consumers;
pub use defaults::keep_defaults;
pub use definition::{check_definition, create, delete, set_options};
pub use follow::{NEW_TOPICS_MAX, follow};
pub use opening::{begin_failover, begin_promotion, fail_over, lapse, promote, promotion_scope};
pub use pausing::{Truncation, doubt_truncated_groups, pause, resume};
pub use progress::{accept_missed, missed, note_progress, recall_stops};

use crate::message::{Refusal, Scope};
use highwater_core::ids::{LeaderEpoch, PartitionEpoch, TopicId};
use highwater_core::metadata::{
    FORMAT_FEATURE, MetadataImage, Mirror, MirrorRecord, MirrorTopic, PartitionState, Record, Topic,
};
pub use highwater_core::text::listed;

const NAME_BYTES_MAX: usize = 64;

/// The result of planning a mirror command: the metadata records to append and the messages for the operator,
/// or a rejection.
pub type Planned = Result<(Vec<Record>, Vec<String>), Refusal>;

/// A mirror topic's general metadata, paired with its mirror-specific metadata.
pub type Member<'a> = (&'a Topic, &'a MirrorTopic);

fn mirror_record(name: &str, mirror: Mirror) -> Record {
    Record::Mirror(MirrorRecord::Mirror(name.to_owned(), Some(Box::new(mirror))))
}

fn topic_record(id: TopicId, topic: MirrorTopic) -> Record {
    Record::Mirror(MirrorRecord::Topic(id, Some(Box::new(topic))))
}

/// Rejects the use of `feature` unless the cluster has feature level 7, at which all nodes support mirror
/// options.
pub fn check_takes_options(image: &MetadataImage, what: &str) -> Result<(), Refusal> {
    if image.takes_mirror_options() {
        return Ok(());
    }
    Err(Refusal::invalid(format!(
        "{what} needs level 7 of {FORMAT_FEATURE}. Once all nodes run this release, raise it with `highwater cluster \
         features upgrade`."
    )))
}

/// Returns the mirror with the given name, or a rejection if no such mirror exists.
pub fn mirror_of<'a>(image: &'a MetadataImage, name: &str) -> Result<&'a Mirror, Refusal> {
    image.mirrors().get(name).map(|mirror| &**mirror).ok_or_else(|| {
        let name = &name[..name.floor_char_boundary(NAME_BYTES_MAX)];
        Refusal::invalid(format!("There is no mirror named '{name}'."))
    })
}

/// Returns all topics of a mirror, sorted by name.
pub fn members<'a>(image: &'a MetadataImage, mirror: &'a str) -> Vec<Member<'a>> {
    let topics = image.mirrors().topics_of(mirror);
    let mut members =
        Vec::from_iter(topics.filter_map(|(id, copy)| Some((&**image.topic_by_id(id)?, &**copy))));
    members.sort_by_key(|(topic, _)| &topic.name);
    members
}

/// Returns the mirror topics that `scope` selects, sorted by name and without duplicates. Rejects an unknown
/// mirror or topic.
pub fn in_scope<'a>(image: &'a MetadataImage, scope: &'a Scope) -> Result<Vec<Member<'a>>, Refusal> {
    mirror_of(image, &scope.mirror)?;
    let all = members(image, &scope.mirror);
    if scope.topics.is_empty() {
        return Ok(all);
    }
    let mut places = Vec::new();
    for name in &scope.topics {
        let place = all.binary_search_by_key(&name.as_str(), |(topic, _)| &topic.name);
        let unknown = |_| Refusal::invalid(format!("The mirror {} has no topic '{name}'.", scope.mirror));
        places.push(place.map_err(unknown)?);
    }
    places.sort_unstable();
    places.dedup();
    Ok(places.into_iter().map(|place| all[place]).collect())
}

/// Returns the partition state with the same leader and both epochs increased by `jump + 1`. The partition
/// epoch jumps too, because a jump of only the leader epoch signals a restore.
fn in_next_epoch(state: &PartitionState, leap: i32) -> PartitionState {
    PartitionState {
        leader_epoch: LeaderEpoch(state.leader_epoch.0 + leap + 1),
        partition_epoch: PartitionEpoch(state.partition_epoch.0 + leap + 1),
        ..state.clone()
    }
}
