//! Compares the ACLs of a restored backup with those of its neighbours. No object records when or why an ACL changed
//! between two backups, so a restore denies when in doubt, and reports the difference.

use crate::backup::BackupName;
use crate::history::{History, load_backup};
use crate::store::{Store, StoreError};
use highwater_core::metadata::MetadataImage;
use highwater_core::metadata::restoration::OriginalTopic;
use highwater_core::security::{Acl, Permission, Resource};
use highwater_core::sorted::SortedSet;

/// The number of preceding backups that [`find_earlier_denials`] reads before it starts to skip some.
const CONSECUTIVE_BACKUPS: usize = 8;

/// The ACLs in which neighbouring backups differ from the restored one.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AclChanges {
    /// The denials that only the next backup has. The restore includes them.
    pub later_denials: Vec<Acl>,
    /// The grants that the next backup no longer has.
    pub revoked_grants: Vec<Acl>,
    /// The denials that only a topic's earlier backups have. The restore includes them if the topic was deleted.
    pub earlier_denials: Vec<Acl>,
}

impl AclChanges {
    /// Compares a backup with the `next` one: the ACLs that apply to `topic`, or else all.
    pub(super) fn between(saved: &MetadataImage, next: &MetadataImage, topic: Option<&str>) -> Self {
        let only_in = |image: &MetadataImage, other: &MetadataImage, permission: Permission| {
            let acls = &image.security().acls;
            let mut selected: Vec<Acl> = match topic {
                Some(name) => acls.for_resource(Resource::topic(name)).cloned().collect(),
                None => acls.iter().cloned().collect(),
            };
            selected.retain(|acl| acl.permission == permission && !other.security().acls.contains(acl));
            selected
        };
        Self {
            later_denials: only_in(next, saved, Permission::Deny),
            revoked_grants: only_in(saved, next, Permission::Allow),
            earlier_denials: Vec::new(),
        }
    }
}

/// Returns the denials that `topic` had before `backup`, and lacks in it. A teardown often removes them first.
///
/// The search goes back to the topic's creation at doubling distances, so it reads 16 of a day's 1,440 backups.
pub(super) async fn find_earlier_denials(
    store: &dyn Store,
    history: &History,
    backup: BackupName,
    topic: &OriginalTopic,
) -> Result<Vec<Acl>, StoreError> {
    let mut earlier = history.branch_of(backup).map(|branch| branch.backups.clone()).unwrap_or_default();
    earlier.retain(|name| *name < backup);
    let mut denials = SortedSet::new();
    for distance in 1..=earlier.len() {
        if distance > CONSECUTIVE_BACKUPS && !distance.is_power_of_two() && distance < earlier.len() {
            continue;
        }
        let Ok(saved) = load_backup(store, earlier[earlier.len() - distance]).await? else { continue };
        if saved.image.topic_by_id(topic.id).is_none() {
            break;
        }
        let acls = saved.image.security().acls.for_resource(Resource::topic(&topic.name));
        denials.extend(
            acls.filter(|acl| acl.permission == Permission::Deny && !topic.acls.contains(acl)).cloned(),
        );
    }
    Ok(denials.into_iter().collect())
}
