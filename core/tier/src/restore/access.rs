//! Compares the ACLs of a restored backup with those of its neighbours. No object records when or why an ACL changed
//! between two backups, so a restore reports the difference. The operator decides on the removed denials of a deleted
//! topic, if they affect anybody.
//!
//! With `allow.everyone.if.no.acl.found=true`, a resource's first grants lock everybody else out. These *protective
//! grants* count as protection, like denials.
//!
//! A later backup that cannot be read may record a revocation, so a restore past it proceeds only if the
//! operator allows weaker settings.

use crate::backup::BackupName;
use crate::history::{Branch, History, load_backup, newest_backup};
use crate::store::{Store, StoreError};
use highwater_core::metadata::MetadataImage;
use highwater_core::metadata::restoration::{DefaultAccess, OriginalTopic};
use highwater_core::security::scram::Hash;
use highwater_core::security::{Acl, Operation, PatternType, Permission, Resource};
use highwater_core::sorted::SortedSet;

/// The number of preceding backups that [`sample_backups`] returns before it starts to skip some.
const CONSECUTIVE_BACKUPS: usize = 8;

/// The operator's decision on the denials that a deleted topic once had, and that were removed since.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RemovedDenials {
    /// They were removed as part of the topic's teardown.
    Restore,
    /// They were lifted on purpose.
    Omit,
}

/// The ACLs and users in which neighbouring backups differ from the restored one.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AclChanges {
    /// The denials that only the next backup has. The restore includes them.
    pub later_denials: Vec<Acl>,
    /// The protective grants that only other backups have. The restore includes them.
    pub protective_grants: Vec<Acl>,
    /// The protective grants of a branch's newest backup that a restored cluster lacks.
    pub missing_grants: Vec<Acl>,
    /// The grants that the next backup no longer has.
    pub revoked_grants: Vec<Acl>,
    /// The denials that only a topic's earlier backups have. See [`RemovedDenials`].
    pub earlier_denials: Vec<Acl>,
    /// The denials of a branch's newest backup that a restored cluster lacks.
    pub missing_denials: Vec<Acl>,
    /// The grants of a restored cluster that a branch's newest backup no longer has, except `revoked_grants`.
    pub outdated_grants: Vec<Acl>,
    /// The users whose passwords the next backup has removed or changed. The restore includes these changes.
    pub revoked_users: Vec<String>,
    /// The users of a restored cluster whose passwords a branch's newest backup has removed or changed.
    pub outdated_users: Vec<String>,
    /// The `outdated_users` who have no password at all in such a backup.
    pub removed_users: Vec<String>,
    /// The grants of a topic's original that allow access which was revoked under the restored name.
    pub returning_grants: Vec<Acl>,
    /// The grants that another cluster's topic has lost in later backups. The restore omits them.
    pub omitted_grants: Vec<Acl>,
    /// Why each later backup that may have further changes cannot be read.
    pub unreadable_backups: SortedSet<String>,
    /// All ACLs of a topic's original in its last backup.
    pub(super) at_deletion: Vec<Acl>,
}

impl AclChanges {
    /// Drops the `existing` users of the new cluster, because a restore does not change their passwords.
    pub(super) fn omit_existing_users(&mut self, existing: &[String]) {
        for users in [&mut self.revoked_users, &mut self.outdated_users, &mut self.removed_users] {
            users.retain(|user| !existing.contains(user));
        }
    }

    /// Removes the grants from a topic's `acls` that its `last` ACLs no longer imply, but never leaves the topic open to
    /// everyone.
    pub(super) fn drop_revoked_grants(
        &mut self,
        acls: &mut Vec<Acl>,
        last: &[Acl],
        default_access: DefaultAccess,
    ) {
        let is_revoked = |acl: &Acl| {
            acl.permission == Permission::Allow
                && !last.iter().any(|rule| rule.permission == Permission::Allow && rule.includes(acl))
        };
        if default_access != DefaultAccess::Denied && acls.iter().all(is_revoked) {
            if last.is_empty() || acls.is_empty() {
                return;
            }
            let grants =
                Vec::from_iter(last.iter().filter(|acl| acl.permission == Permission::Allow).cloned());
            acls.extend_from_slice(&grants);
            self.protective_grants.extend(grants);
        }
        self.omitted_grants.extend(acls.extract_if(.., |acl| is_revoked(acl)));
        for reported in [&mut self.revoked_grants, &mut self.protective_grants] {
            reported.retain(|grant| !self.omitted_grants.contains(grant));
        }
    }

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
        // Under an unknown default, a later grant may widen access instead.
        let is_open = [saved, next].iter().any(|image| image.default_access() == DefaultAccess::Allowed);
        Self {
            protective_grants: if is_open { protective_grants(saved, next, topic) } else { Vec::new() },
            later_denials: only_in(next, saved, Permission::Deny),
            revoked_grants: only_in(saved, next, Permission::Allow),
            ..Self::default()
        }
    }

    /// Compares a cluster that is `restored` from `backup` with the newest readable backup of each branch that has
    /// later ones.
    pub(super) async fn compare_with_newest(
        &mut self,
        store: &dyn Store,
        history: &History,
        backup: BackupName,
        restored: &MetadataImage,
    ) -> Result<(), StoreError> {
        let mut later = history.branch_of(backup).map(|branch| branch.backups.clone()).unwrap_or_default();
        later.retain(|name| *name > backup);
        if let Some(newest) = self.read_newest(store, &later).await? {
            let changes = Self::between(restored, &newest, None);
            let users = users_with_revoked_credentials(restored, &newest);
            self.add_outdated_users(users, &newest);
            self.missing_denials = changes.later_denials;
            self.missing_grants = protective_grants(restored, &newest, None);
            self.outdated_grants = changes.revoked_grants;
        }
        for branch in &history.branches {
            if !branch.backups.contains(&backup) && branch.backups.last() > Some(&backup) {
                Box::pin(self.add_changes_of_branch(store, branch, restored)).await?;
            }
        }
        self.outdated_grants.retain(|grant| !self.revoked_grants.contains(grant));
        for acls in [&mut self.outdated_grants, &mut self.missing_denials, &mut self.missing_grants] {
            acls.sort();
            acls.dedup();
        }
        for users in [&mut self.outdated_users, &mut self.removed_users] {
            users.sort();
            users.dedup();
        }
        Ok(())
    }

    /// Returns the metadata of the last readable one of the backups `names`, and records the newer ones.
    async fn read_newest(
        &mut self,
        store: &dyn Store,
        names: &[BackupName],
    ) -> Result<Option<MetadataImage>, StoreError> {
        for name in names.iter().rev() {
            match load_backup(store, *name).await? {
                Ok(newest) => return Ok(Some(newest.image)),
                Err(reason) => _ = self.unreadable_backups.insert(reason),
            }
        }
        Ok(None)
    }

    fn add_outdated_users(&mut self, users: impl IntoIterator<Item = String>, newest: &MetadataImage) {
        let credentials = &newest.security().credentials;
        for user in users {
            if !Hash::ALL.iter().any(|hash| credentials.contains_key(&(*hash, user.clone()))) {
                self.removed_users.push(user.clone());
            }
            self.outdated_users.push(user);
        }
    }

    /// Adds the access that `restored` allows, and that another `branch` has revoked or denied since it began.
    async fn add_changes_of_branch(
        &mut self,
        store: &dyn Store,
        branch: &Branch,
        restored: &MetadataImage,
    ) -> Result<(), StoreError> {
        let Some(newest) = &self.read_newest(store, &branch.backups).await? else { return Ok(()) };
        let mut changes = Self::between(restored, newest, None);
        // The oldest readable backup stands in for a parent that is gone.
        let names = Vec::from_iter(branch.backups.iter().rev().copied().chain(branch.parent));
        let start = newest_backup(store, &names).await?;
        if let Some(start) = start.as_ref().filter(|start| branch.parent == Some(start.backup.name)) {
            changes.later_denials.retain(|denial| !start.backup.image.security().acls.contains(denial));
        }
        let users = users_with_revoked_credentials(restored, newest);
        let add_revocations_since = |found: &mut Self, earlier: &MetadataImage| {
            let had_grant = |grant: &&Acl| earlier.security().acls.contains(grant);
            found.outdated_grants.extend(changes.revoked_grants.iter().filter(had_grant).cloned());
            let revoked_users = users_with_revoked_credentials(earlier, newest);
            found.add_outdated_users(revoked_users.into_iter().filter(|user| users.contains(user)), newest);
        };
        if let Some(start) = &start {
            add_revocations_since(self, &start.backup.image);
        }
        // An operator may have given the same access again on this branch, and revoked it later.
        if !changes.revoked_grants.is_empty() || !users.is_empty() {
            let own = Vec::from_iter(branch.backups.iter().copied().filter(|it| Some(*it) > branch.parent));
            for name in sample_backups(&own) {
                match load_backup(store, name).await? {
                    Ok(saved) => add_revocations_since(self, &saved.image),
                    Err(reason) => _ = self.unreadable_backups.insert(reason),
                }
            }
        }
        self.missing_denials.extend(changes.later_denials);
        self.missing_grants.extend(protective_grants(restored, newest, None));
        Ok(())
    }
}

/// Returns the grants of `later` for the resources that `saved` may leave open to everyone: for `topic`, or else for all.
///
/// A pattern that also covers a protected resource would widen access there, so it yields one grant per open topic.
fn protective_grants(saved: &MetadataImage, later: &MetadataImage, topic: Option<&str>) -> Vec<Acl> {
    if saved.default_access() == DefaultAccess::Denied || later.default_access() == DefaultAccess::Unchecked {
        return Vec::new();
    }
    let [old, new] = [saved, later].map(|image| &image.security().acls);
    let is_grant = |acl: &&Acl| acl.permission == Permission::Allow;
    let is_open = |resource: Resource<'_>| old.for_resource(resource).next().is_none();
    if let Some(topic) = topic.map(Resource::topic) {
        return new.for_resource(topic).filter(|acl| is_grant(acl) && is_open(topic)).cloned().collect();
    }
    let covers_only_open = |grant: &&Acl| {
        is_open(Resource(grant.resource_type, &grant.name))
            && !old.iter().any(|acl| acl.resource_type == grant.resource_type && grant.covers_name(&acl.name))
    };
    let mut grants = SortedSet::from_iter(new.iter().filter(is_grant).filter(covers_only_open).cloned());
    for topic in saved.topics().filter(|topic| is_open(Resource::topic(&topic.name))) {
        for grant in new.for_resource(Resource::topic(&topic.name)).filter(is_grant) {
            if !grants.contains(grant) {
                grants.insert(Acl {
                    pattern: PatternType::Literal,
                    name: topic.name.to_string(),
                    ..grant.clone()
                });
            }
        }
    }
    grants.into_iter().collect()
}

/// Returns the keys of the SCRAM credentials of `saved` that `later` has removed or replaced.
pub(crate) fn revoked_credentials(saved: &MetadataImage, later: &MetadataImage) -> Vec<(Hash, String)> {
    let current = &later.security().credentials;
    let revoked = saved
        .security()
        .credentials
        .iter()
        .filter(|(key, credential)| current.get(*key) != Some(*credential));
    revoked.map(|(key, _)| key.clone()).collect()
}

/// Returns the sorted names of the users who have [`revoked_credentials`].
pub(super) fn users_with_revoked_credentials(saved: &MetadataImage, later: &MetadataImage) -> Vec<String> {
    let users = SortedSet::from_iter(revoked_credentials(saved, later).into_iter().map(|(_, user)| user));
    users.into_iter().collect()
}

/// Returns the ACLs that `topic` had before `backup`, and lacks in it. A teardown often removes them first.
pub(super) async fn find_earlier_acls(
    store: &dyn Store,
    history: &History,
    backup: BackupName,
    topic: &OriginalTopic,
) -> Result<Vec<Acl>, StoreError> {
    let earlier = read_acl_history(store, history, backup, topic).await?.into_iter().flatten();
    Ok(SortedSet::from_iter(earlier.filter(|acl| !topic.acls.contains(acl))).into_iter().collect())
}

/// Returns the ACLs of `topic` in each of a sample of the backups before `backup`, newest first.
pub(super) async fn read_acl_history(
    store: &dyn Store,
    history: &History,
    backup: BackupName,
    topic: &OriginalTopic,
) -> Result<Vec<Vec<Acl>>, StoreError> {
    let mut earlier = history.branch_of(backup).map(|branch| branch.backups.clone()).unwrap_or_default();
    earlier.retain(|name| *name < backup);
    let mut states = Vec::new();
    for name in sample_backups(&earlier) {
        let Ok(saved) = load_backup(store, name).await? else { continue };
        if saved.image.topic_by_id(topic.id).is_none() {
            break;
        }
        let acls = saved.image.security().acls.for_resource(Resource::topic(&topic.name));
        states.push(acls.cloned().collect());
    }
    Ok(states)
}

/// Iterates over a sample of `backups`, from the newest to the oldest. The distances double, so the sample has 16 of a
/// day's 1,440 backups.
fn sample_backups(backups: &[BackupName]) -> impl Iterator<Item = BackupName> {
    let is_sampled = |distance: &usize| {
        *distance <= CONSECUTIVE_BACKUPS || distance.is_power_of_two() || *distance == backups.len()
    };
    (1..=backups.len()).filter(is_sampled).map(|distance| backups[backups.len() - distance])
}

/// Returns the last of the `later` backups that has `topic` with its ACLs there, or its own ACLs if none has. Adds
/// to `changes` the unreadable backups that may be the last one instead.
pub(super) async fn find_last_acls(
    store: &dyn Store,
    mut later: Vec<BackupName>,
    topic: &OriginalTopic,
    changes: &mut AclChanges,
) -> Result<(Option<BackupName>, Vec<Acl>), StoreError> {
    let mut unreadable = Vec::new();
    let mut last = None;
    let mut acls = topic.acls.clone();
    while !later.is_empty() {
        let middle = later.len() / 2;
        let name = later.remove(middle);
        let saved = match load_backup(store, name).await? {
            Ok(saved) => saved,
            Err(reason) => {
                unreadable.push((name, reason));
                continue;
            }
        };
        if saved.image.topic_by_id(topic.id).is_some() {
            acls = saved.image.security().acls.for_resource(Resource::topic(&topic.name)).cloned().collect();
            last = Some(saved.name);
            later.drain(..middle);
            unreadable.retain(|(other, _)| *other > name);
        } else {
            later.truncate(middle);
            unreadable.retain(|(other, _)| *other < name);
        }
    }
    changes.unreadable_backups.extend(unreadable.into_iter().map(|(_, reason)| reason));
    Ok((last, acls))
}

/// Returns the denials of `saved` that the `current` ACLs of the same topic lack.
pub(super) fn removed_denials(saved: &[Acl], current: &[Acl]) -> Vec<Acl> {
    let is_in_force = |denial: &Acl| {
        current
            .iter()
            .any(|rule| Acl { pattern: denial.pattern, name: denial.name.clone(), ..rule.clone() } == *denial)
    };
    saved.iter().filter(|acl| acl.permission == Permission::Deny && !is_in_force(acl)).cloned().collect()
}

/// Whether adding `denial` to the `current` ACLs of a topic may lock somebody out. Assumes that all hosts overlap.
pub(super) fn may_change_access(denial: &Acl, current: &[Acl], default_access: DefaultAccess) -> bool {
    use Operation::{All, Describe, DescribeConfigs};
    if current.is_empty() {
        return default_access != DefaultAccess::Denied;
    }
    current.iter().filter(|acl| acl.permission == Permission::Allow).any(|grant| {
        let shares_user = grant.principal == denial.principal
            || grant.principal == "User:*"
            || denial.principal == "User:*";
        // Grants of other operations imply the two that describe.
        let shares_operation = [All, denial.operation].contains(&grant.operation)
            || matches!(denial.operation, All | Describe | DescribeConfigs);
        shares_user && shares_operation
    })
}

/// Returns the `inherited` grants that would bring back access which a name's `former` ACLs allowed, and its `current`
/// ones do not.
pub(super) fn returning_grants(inherited: &[Acl], former: &[Acl], current: &[Acl]) -> Vec<Acl> {
    // A current grant already allows the access, and a current denial still prevents it.
    let widens_access =
        |acl: &&Acl| acl.permission == Permission::Allow && !current.iter().any(|rule| rule.includes(acl));
    let was_revoked = |grant: &&Acl| {
        former.iter().filter(widens_access).any(|revoked| revoked.includes(grant) || grant.includes(revoked))
    };
    inherited.iter().filter(widens_access).filter(was_revoked).cloned().collect()
}
