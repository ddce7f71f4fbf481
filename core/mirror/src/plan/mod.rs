//! Plans the metadata records for the operator's mirror commands and for changes at the source. The functions
//! only read the metadata image; the active controller appends the records that they return.

mod acl_access;
mod acl_advice;
mod acl_failover;
mod acl_guard;
mod acl_narrowing;
mod acl_orphans;
mod acl_overlap;
mod acl_stages;
mod acls;
mod blocks;
mod changes;
mod consumers;
mod cutover;
mod defaults;
mod definition;
mod exclusions;
mod follow;
mod former_options;
mod history;
mod local_clients;
mod open_topics;
mod pausing;
mod progress;
mod registry;
mod revoked_access;
mod uncompared_acls;
mod values;

pub(crate) use acl_stages::compile_exclusion;
pub use blocks::withheld_block_notes;
pub use changes::{acls_only_in, changed_settings, unknown_settings_note};
pub use consumers::record_consumers;
pub use cutover::{
    expire_cutover, fail_over, missing_topics_note, promote, promotion_scope, start_failover, start_promotion,
};
pub use defaults::preserve_defaults;
pub use definition::{
    DELETED_TOPICS_PREFIX, check_acls_can_follow, check_definition, create, declare_standby, delete,
    deletion_notes, set_options, still_copying_rejection, unfence_command,
};
pub use exclusions::{forget_acl_exclusions, remaining_exclusions};
pub(crate) use follow::RECORDS_MAX;
pub use follow::{NEW_TOPICS_MAX, REGISTRY_TOPIC, follow};
pub use former_options::{dropped_restrictions, has_former_restrictions};
pub(crate) use history::source_record;
pub use history::{HISTORY_SAVED_PREFIX, forget, history_notes, record_schema_conflicts};
pub use open_topics::OpenCopies;
pub use pausing::{TruncationContext, is_tiered, pause, record_truncation_conflicts, resume};
pub use progress::{accept_missed, apply_persisted_stops, missed_offsets, record_progress};
pub use registry::{confirm_registry, forget_registry, record_registry};
pub use revoked_access::revoked_access;
pub use uncompared_acls::local_acl_notes;

use crate::message::{MirrorRejection, MirrorScope};
use highwater_core::ids::{LeaderEpoch, PartitionEpoch, TopicId};
use highwater_core::metadata::{
    FORMAT_FEATURE, MetadataImage, Mirror, MirrorRecord, MirrorTopic, PartitionState, Record, Topic,
};
pub use highwater_core::text::format_name_list;

const NAME_BYTES_MAX: usize = 64;

/// The result of planning a mirror command: the metadata records to append and the messages for the operator,
/// or a rejection.
pub type MirrorPlanResult = Result<(Vec<Record>, Vec<String>), MirrorRejection>;

/// A mirror topic's general metadata, paired with its mirror-specific metadata.
pub type MirroredTopic<'a> = (&'a Topic, &'a MirrorTopic);

fn mirror_record(name: &str, mirror: Mirror) -> Record {
    Record::Mirror(MirrorRecord::Mirror(name.to_owned(), Some(Box::new(mirror))))
}

fn topic_record(id: TopicId, topic: MirrorTopic) -> Record {
    Record::Mirror(MirrorRecord::Topic(id, Some(Box::new(topic))))
}

/// Returns a rejection that names `feature` unless the cluster has level 7 of `highwater.metadata.version`, at
/// which all nodes support `MirrorOptions` and the newer mirror commands.
pub fn check_options_supported(image: &MetadataImage, feature: &str) -> Result<(), MirrorRejection> {
    if image.supports_mirror_options() {
        return Ok(());
    }
    Err(MirrorRejection::invalid(format!(
        "{feature} needs level 7 of {FORMAT_FEATURE}. Once all nodes run this release, raise it with `highwater cluster \
         features upgrade`."
    )))
}

/// Returns the mirror with the given name, or a rejection if no such mirror exists.
pub fn find_mirror<'a>(image: &'a MetadataImage, name: &str) -> Result<&'a Mirror, MirrorRejection> {
    image.mirrors().get(name).map(|mirror| &**mirror).ok_or_else(|| {
        let name = &name[..name.floor_char_boundary(NAME_BYTES_MAX)];
        MirrorRejection::invalid(format!("There is no mirror named '{name}'."))
    })
}

/// Returns all topics of a mirror, sorted by name.
pub fn mirrored_topics<'a>(image: &'a MetadataImage, mirror: &'a str) -> Vec<MirroredTopic<'a>> {
    let topics = image.mirrors().topics_of(mirror);
    let mut mirrored = Vec::from_iter(
        topics.filter_map(|(id, mirror_topic)| Some((&**image.topic_by_id(id)?, &**mirror_topic))),
    );
    mirrored.sort_by_key(|(topic, _)| &topic.name);
    mirrored
}

/// Returns the mirror topics that `scope` selects, sorted by name and without duplicates. Rejects an unknown
/// mirror or topic.
pub fn topics_in_scope<'a>(
    image: &'a MetadataImage,
    scope: &'a MirrorScope,
) -> Result<Vec<MirroredTopic<'a>>, MirrorRejection> {
    find_mirror(image, &scope.mirror)?;
    let all = mirrored_topics(image, &scope.mirror);
    if scope.topics.is_empty() {
        return Ok(all);
    }
    let mut indexes = Vec::new();
    for name in &scope.topics {
        let index = all.binary_search_by_key(&name.as_str(), |(topic, _)| &topic.name);
        let unknown =
            |_| MirrorRejection::invalid(format!("The mirror {} has no topic '{name}'.", scope.mirror));
        indexes.push(index.map_err(unknown)?);
    }
    indexes.sort_unstable();
    indexes.dedup();
    Ok(indexes.into_iter().map(|index| all[index]).collect())
}

/// Returns the partition state with the same leader, and with its leader epoch and partition epoch each
/// increased by `jump + 1`. The partition epoch jumps too, because a jump of only the leader epoch signals a
/// restore from a backup.
fn with_bumped_epochs(state: &PartitionState, jump: i32) -> PartitionState {
    PartitionState {
        leader_epoch: LeaderEpoch(state.leader_epoch.0 + jump + 1),
        partition_epoch: PartitionEpoch(state.partition_epoch.0 + jump + 1),
        ..state.clone()
    }
}
