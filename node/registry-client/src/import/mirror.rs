//! The import that a node runs for `highwater mirror create --schemas`.

use super::gap::GAP_SUBJECT;
use super::ids::{try_import_id, try_save_id};
use super::pass::{Effect, Pass, guid_of, is_identical};
use super::plan::IMPORT;
use super::{Contents, Import};
use crate::{Deleted, Registry, RegistryError, Remote, Version, subject};
use highwater_core::config::ConfigMap;
use highwater_mirror_link::schemas::{
    CopiedLevels, LeftoverDeletion, LocalRegistry, NewerVersions, RegistryFuture, SchemaConflict,
    SchemaCopier, SchemaReport, StagedDeletions, TargetTopics,
};
use highwater_schema::frame::SchemaId;
use std::collections::{BTreeMap, BTreeSet};

/// A subject without versions whose mode is set briefly, to detect whether the source is the local registry.
const PROBE_SUBJECT: &str = "__highwater_mirror_probe";

/// Creates a copier from the registry at `urls` to the local node's registry.
pub fn open_registry(
    urls: &str,
    settings: &ConfigMap,
    own: LocalRegistry,
) -> Result<Box<dyn SchemaCopier>, String> {
    Ok(Box::new(Copier {
        source: Registry::at(Remote::new(urls, settings).map_err(|error| error.to_string())?),
        import: Import::new(Registry::of_node(own)),
        contents: Contents::default(),
        seen: Fingerprint::default(),
        copied: None,
    }))
}

/// Lists the subjects that a mirror could not copy from `source` to `target`. Changes neither registry.
pub async fn preview_conflicts(
    source: &Contents,
    target: Registry,
) -> Result<Vec<SchemaConflict>, RegistryError> {
    let mut desired = source.clone().without_shared_modes();
    desired.subjects.retain(|name, _| !name.ends_with(GAP_SUBJECT));
    let failed = Import::new(target).preview(&desired).await?.failed;
    Ok(failed.iter().map(|(name, reason)| describe_conflict(name, reason, None)).collect())
}

/// Describes the failure to copy the subject `name`, which belongs to `topic`. An empty name denotes the whole registry.
fn describe_conflict(name: &str, reason: &str, topic: Option<String>) -> SchemaConflict {
    let description = match name {
        "" => format!("The settings of the schema registry are not copied: {reason}."),
        _ => format!("The subject {name} is not copied whole: {reason}."),
    };
    SchemaConflict { topic, named_topic: named_topic(name).map(str::to_owned), description }
}

struct Copier {
    source: Registry,
    import: Import,
    /// The source, as it was last read.
    contents: Contents,
    /// The latest fingerprint. `copied` holds the one that preceded the last copy.
    seen: Fingerprint,
    copied: Option<Fingerprint>,
}

/// A summary of a registry for change detection, which costs three requests.
#[derive(Clone, Default)]
struct Fingerprint {
    subjects: Vec<String>,
    /// The id after the highest known one, if the registry has assigned it.
    next_id: Option<i32>,
    /// The highest assigned id, if the registry reports it. After a gap, the next schema does not get `next_id`.
    max_id: Option<i32>,
}

impl Copier {
    /// Whether a change to the local registry appears in the source. Proxies and aliases make comparing addresses
    /// unreliable.
    async fn is_source_local(&self) -> Result<bool, RegistryError> {
        let local = &self.import.target;
        local.set_mode(PROBE_SUBJECT, Some(IMPORT)).await?;
        let meanwhile = self.source.mode(PROBE_SUBJECT).await;
        local.set_mode(PROBE_SUBJECT, None).await?;
        Ok(meanwhile?.as_deref() == Some(IMPORT)
            && self.source.mode(PROBE_SUBJECT).await?.as_deref() != Some(IMPORT))
    }

    async fn poll_source(&mut self) -> Result<bool, RegistryError> {
        let subjects = self.source.subjects(Deleted::Included).await?;
        let highest_known = self.contents.highest_ids()[""];
        let max_id = self.source.max_id("", highest_known).await;
        let next_id = highest_known.saturating_add(1);
        let next_id = self.source.find_schema("", SchemaId::Id(next_id)).await?.is_some().then_some(next_id);
        self.seen = Fingerprint { subjects, next_id, max_id };
        // An id that belongs to no readable subject remains the next id, so count it as an update only once.
        Ok(self.copied.as_ref().is_none_or(|copied| {
            copied.subjects != self.seen.subjects
                || copied.max_id != max_id
                || (next_id.is_some() && next_id != copied.next_id)
        }))
    }

    async fn read_and_import(
        &mut self,
        topics: TargetTopics,
        levels: &CopiedLevels,
    ) -> Result<SchemaReport, RegistryError> {
        let contents = Contents::read(&self.source, &self.contents, &|_, _| {}).await?;
        if has_started_over(&self.contents, &contents) {
            // Without this memory, the missing subjects stay in the target and are reported, as for a new mirror.
            self.import.desired = Contents::default();
        }
        self.contents = contents;
        // The source may be making a gap for a mirror of its own.
        self.contents.subjects.retain(|name, _| !name.ends_with(GAP_SUBJECT));
        self.import.gaps.keep(&self.source, &self.contents, &self.import.target).await?;
        self.import.topics = topics;
        // Operators make the source read-only for a migration. The target must remain writable.
        let mut desired = self.contents.clone().without_shared_modes();
        desired.retain_purged(&self.import.desired);
        let mut permitted = self.import.prepare(desired).await?;
        let purged_meanwhile = self.purged_versions();
        if !purged_meanwhile.subjects.is_empty() {
            let mut desired = self.import.desired.clone();
            desired.retain_purged(&purged_meanwhile);
            permitted = self.import.prepare(desired).await?;
        }
        let is_registry_following = self.import.topics.is_registry_following();
        let has_own_subjects = is_registry_following
            && !self.import.topics.is_declared_standby()
            && self.has_own_subjects().await?;
        let keeps_global_level = has_own_subjects || !is_registry_following;
        if keeps_global_level {
            self.import.pin_global_level(&mut permitted);
        }
        if has_own_subjects {
            permitted.omit_shared_settings(&self.import.present);
        }
        let kept_levels = self.import.keep_local_levels(levels, &mut permitted).await?;
        let purged = self.import.withhold_purged(&mut permitted).await?;
        let mut referenced = BTreeSet::new();
        let pass = Pass::new(&self.import.target, &permitted, &self.import.present, Effect::Write);
        let failed =
            pass.keeping_referenced(&mut referenced).run(&mut self.import.gaps, &|_, _| {}).await?.failed;
        self.import_conflicting_ids(&failed).await?;
        // A conflict in a subject that cannot name a topic already blocks all topics.
        let mut incomplete = purged.clone();
        incomplete.extend(failed.keys().filter(|name| named_topic(name).is_some()).cloned());
        let unresolved_ids = self.unresolved_ids(&incomplete).await?;
        let mut followed = self.followed_deletions();
        followed.retain(|name| !referenced.contains(name) && !failed.contains_key(name));
        let mut target_only_subjects = self.target_only_subjects().await?;
        let target_only_versions = self.versions_of_copied_topics(&target_only_subjects).await?;
        target_only_subjects.retain(|name| {
            self.import.topics.is_subject_unattributed(subject::split(name).1)
                && self.topic_of(name).is_none()
        });
        let mode = self.import.target.mode("").await?;
        let global_settings = self.import.global_setting_differences().await?;
        self.copied = Some(self.seen.clone());
        let conflict =
            |(name, reason): (&String, &String)| describe_conflict(name, reason, self.topic_of(name));
        // A subject that needs a conflicting version of an earlier stage has a conflict of its own.
        let blocking = failed.iter().filter(|(name, _)| !self.import.is_of_earlier_stage(name));
        let compared = permitted.subjects.keys().filter(|name| {
            (self.is_compared(name) || self.is_left_by_rollback(name)) && !failed.contains_key(*name)
        });
        let mut newer_versions = Vec::from_iter(compared.filter_map(|name| self.newer_versions(name)));
        newer_versions.extend(target_only_versions);
        let mut deleted_subjects = self.deleted_shared_subjects();
        deleted_subjects.retain(|name| !purged.contains(name));
        let mut deviations = self.deviations(&failed);
        if keeps_global_level && self.import.has_other_global_level() {
            deviations.insert(0, "the global level".to_owned());
        }
        Ok(SchemaReport {
            conflicts: blocking.map(conflict).collect(),
            newer_versions,
            level_differences: self.import.level_differences(&kept_levels, has_own_subjects),
            copied_levels: self.import.copied_levels(&permitted, &kept_levels, &failed),
            leftover_deletions: self.leftover_deletions(),
            deleted_subjects,
            target_only_subjects,
            staged_deletions: StagedDeletions {
                purged: Vec::from_iter(purged),
                referenced: Vec::from_iter(referenced),
                followed,
            },
            unresolved_ids,
            has_hidden_subjects: self.contents.has_hidden_subjects(),
            deviations,
            global_settings,
            read_only_subjects: self.read_only_subjects(),
            restrictive_mode: mode
                .filter(|it| it != "READWRITE" && Some(it.as_str()) != self.contents.mode()),
        })
    }

    /// Returns the live versions that the source has deleted permanently while no copier ran, as between two attempts.
    /// Such a version precedes the source's last one, in a following subject that both registries share.
    fn purged_versions(&self) -> Contents {
        let mut purged = Contents::default();
        for (name, local) in
            self.import.present.subjects.iter().filter(|(name, _)| self.import.is_following(name))
        {
            let Some(remote) = self.import.desired.subjects.get(name) else { continue };
            let is_shared = local
                .versions
                .iter()
                .any(|it| remote.version(it.version).is_some_and(|other| other.id == it.id));
            let last = remote.versions.last().map(|it| it.version);
            let is_purged = |it: &&Version| {
                !it.deleted && Some(it.version) < last && remote.version(it.version).is_none()
            };
            let versions = Vec::from_iter(local.versions.iter().filter(is_purged).cloned());
            if is_shared && !versions.is_empty() {
                purged.subjects.entry(name.clone()).or_default().versions = versions;
            }
        }
        purged
    }

    /// Whether the target has live subjects that the source lacks, and that name no copy. They may depend on the
    /// target's global level.
    async fn has_own_subjects(&self) -> Result<bool, RegistryError> {
        let Import { target, desired, topics, .. } = &self.import;
        let is_own = |name: &String| {
            !desired.subjects.contains_key(name) && !topics.may_belong_to_copy(subject::split(name).1)
        };
        Ok(target.subjects(Deleted::Hidden).await?.iter().any(is_own))
    }

    /// Lists the source's ids and GUIDs in `subjects` that the target lacks, or has given to another schema.
    async fn unresolved_ids(&self, subjects: &BTreeSet<String>) -> Result<Vec<String>, RegistryError> {
        let source = &self.contents;
        let mut unresolved = Vec::new();
        for name in subjects {
            let Some(remote) = source.subjects.get(name) else { continue };
            for version in &remote.versions {
                let by_id = (subject::split(name).0, SchemaId::Id(version.id));
                let by_guid = guid_of(version).map(|guid| ("", guid));
                for (context, id) in std::iter::once(by_id).chain(by_guid) {
                    let local = self.import.target.find_schema(context, id).await?;
                    if !local.is_some_and(|it| {
                        is_identical(name, (source, &version.definition), (source, &it.definition))
                    }) {
                        unresolved.push(format!("{id} ({name})"));
                        break;
                    }
                }
            }
        }
        Ok(unresolved)
    }

    /// Lists the subjects whose deletions follow the source, although the clients of promoted topics may use them.
    fn followed_deletions(&self) -> Vec<String> {
        let Import { desired, topics, .. } = &self.import;
        let followed = desired.subjects.iter().filter(|(name, subject)| {
            !topics.is_registry_following()
                && self.import.is_following(name)
                && subject.versions.iter().any(|it| it.deleted)
        });
        followed.map(|(name, _)| name.clone()).collect()
    }

    /// Lists the subjects that get a read-only mode from the source.
    fn read_only_subjects(&self) -> Vec<String> {
        let read_only = self.import.desired.subjects.iter().filter(|(name, subject)| {
            self.import.is_following(name)
                && subject.settings.mode.as_deref().is_some_and(|it| it.starts_with("READONLY"))
        });
        read_only.map(|(name, _)| name.clone()).collect()
    }

    fn topic_of(&self, name: &str) -> Option<String> {
        self.import.topics.topic_of_subject(subject::split(name).1).map(str::to_owned)
    }

    /// Whether versions that only the target has need a decision.
    fn is_compared(&self, name: &str) -> bool {
        self.import.is_following(name) || self.import.topics.may_belong_to_copy(subject::split(name).1)
    }

    fn is_left_by_rollback(&self, name: &str) -> bool {
        self.import.topics.is_subject_left_by_rollback(subject::split(name).1)
    }

    /// Lists the target's live subjects that the source lacks.
    async fn target_only_subjects(&self) -> Result<Vec<String>, RegistryError> {
        let mut subjects = self.import.target.subjects(Deleted::Hidden).await?;
        subjects.retain(|name| !self.import.desired.subjects.contains_key(name));
        Ok(subjects)
    }

    /// Returns the live versions of those `subjects` that name a copied topic.
    async fn versions_of_copied_topics(
        &self,
        subjects: &[String],
    ) -> Result<Vec<NewerVersions>, RegistryError> {
        let mut found = Vec::new();
        for subject in subjects {
            let topic = self.topic_of(subject);
            if topic.is_some() && self.is_compared(subject) {
                let versions = self.import.target.versions(subject, Deleted::Hidden).await?;
                found.push(NewerVersions { subject: subject.clone(), topic, versions });
            }
        }
        found.retain(|it| !it.versions.is_empty());
        Ok(found)
    }

    /// Returns the versions of shared subjects that only one cluster has deleted after a complete rollback.
    fn leftover_deletions(&self) -> Vec<LeftoverDeletion> {
        let mut found = Vec::new();
        for (name, local) in
            self.import.present.subjects.iter().filter(|(name, _)| self.is_left_by_rollback(name))
        {
            found.extend(local.versions.iter().filter_map(|it| {
                let remote = self.contents.subjects.get(name)?.version(it.version)?;
                let is_same = remote.id == it.id
                    || is_identical(
                        name,
                        (&self.contents, &remote.definition),
                        (&self.import.present, &it.definition),
                    );
                (is_same && remote.deleted != it.deleted).then(|| LeftoverDeletion {
                    subject: name.clone(),
                    version: it.version,
                    is_deleted_here: it.deleted,
                })
            }));
        }
        found
    }

    /// Returns the subjects that several stages may use, and that only the target has soft-deleted entirely.
    fn deleted_shared_subjects(&self) -> Vec<String> {
        let Import { present, topics, .. } = &self.import;
        let deleted = self.contents.subjects.iter().filter(|(name, remote)| {
            let latest = remote.versions.iter().rfind(|it| !it.deleted);
            let Some((local, latest)) = present.subjects.get(*name).zip(latest) else { return false };
            topics.is_subject_shared_by_stages(subject::split(name).1)
                && local.version(latest.version).is_some()
                && local.versions.iter().all(|it| it.deleted)
        });
        deleted.map(|(name, _)| name.clone()).collect()
    }

    /// Returns the live versions of a subject that only the target has, and that follow the source's latest version.
    fn newer_versions(&self, name: &str) -> Option<NewerVersions> {
        let source = self.import.desired.subjects.get(name)?;
        let latest = source.versions.iter().rfind(|it| !it.deleted).map(|it| it.version);
        let live = self.import.present.subjects.get(name)?.versions.iter().filter(|it| !it.deleted);
        let is_newer = |number: &i32| Some(*number) > latest && source.version(*number).is_none();
        let versions = Vec::from_iter(live.map(|it| it.version).filter(is_newer));
        (!versions.is_empty()).then(|| NewerVersions {
            subject: name.to_owned(),
            topic: self.topic_of(name),
            versions,
        })
    }

    /// Makes the source's ids resolve in subjects whose version numbers collide, because copied records carry them.
    /// Also saves the ids of the target's versions, which the operator must delete permanently to end the conflict.
    async fn import_conflicting_ids(&self, failed: &BTreeMap<String, String>) -> Result<(), RegistryError> {
        for name in failed.keys() {
            let subjects = self.contents.subjects.get(name).zip(self.import.present.subjects.get(name));
            let Some((source, target)) = subjects else { continue };
            let collides =
                |version: &Version| target.version(version.version).is_some_and(|it| it.id != version.id);
            let Some(first) = source.versions.iter().find(|version| collides(version)) else { continue };
            // A reference to a conflicting subject could lead to another schema in the target.
            let is_affected = |it: &&Version| {
                it.version >= first.version
                    && !it.definition.uses(name).iter().any(|(used, _)| failed.contains_key(used))
            };
            // After a refusal, the subject's conflict still blocks the promotion.
            for version in source.versions.iter().filter(is_affected) {
                try_import_id(&self.import.target, name, version).await?;
            }
            for version in target.versions.iter().filter(is_affected) {
                try_save_id(&self.import.target, name, version).await?;
            }
        }
        Ok(())
    }

    /// Lists the subjects in which the last import left the target different from the source.
    fn deviations(&self, failed: &BTreeMap<String, String>) -> Vec<String> {
        let Import { desired, present, .. } = &self.import;
        let mut names = Vec::new();
        for (name, local) in &present.subjects {
            let Some(remote) = desired.subjects.get(name) else { continue };
            let is_retained = !self.import.is_following(name);
            let has_other_version =
                local.versions.iter().any(|local_version| match remote.version(local_version.version) {
                    Some(remote_version) => is_retained && remote_version.deleted != local_version.deleted,
                    None => !local_version.deleted,
                });
            // The target retains versions that the source has permanently deleted, because copied records may use them.
            let at_source = self.contents.subjects.get(name);
            let has_vanished = remote.versions.iter().any(|it| {
                local.version(it.version).is_some()
                    && at_source.and_then(|subject| subject.version(it.version)).is_none()
            });
            if has_other_version
                || has_vanished
                || (is_retained && local.settings.config != remote.settings.config)
            {
                names.push(name.clone());
            }
        }
        for name in failed.keys().filter(|name| self.import.is_of_earlier_stage(name)) {
            if !names.contains(name) {
                names.push(name.clone());
            }
        }
        names
    }
}

/// Whether a registry has lost all of its several live subjects between two reads. Deleted subjects normally remain as
/// soft-deleted ones, so this suggests that it has lost its storage.
fn has_started_over(before: &Contents, now: &Contents) -> bool {
    let live = before.subjects.iter().filter(|(_, subject)| subject.versions.iter().any(|it| !it.deleted));
    let live = Vec::from_iter(live.map(|(name, _)| name));
    live.len() > 1 && !now.has_hidden_subjects() && live.iter().all(|name| !now.subjects.contains_key(*name))
}

/// Returns the topic to which a subject belongs if that topic exists.
fn named_topic(name: &str) -> Option<&str> {
    Some(subject::split(name).1.rsplit_once('-')?.0)
}

impl SchemaCopier for Copier {
    fn has_updates(&mut self) -> RegistryFuture<'_, Result<bool, String>> {
        Box::pin(async move { self.poll_source().await.map_err(|error| error.to_string()) })
    }

    fn is_local(&self) -> RegistryFuture<'_, bool> {
        Box::pin(async move { self.is_source_local().await.unwrap_or(false) })
    }

    fn cluster_id(&self) -> RegistryFuture<'_, Option<String>> {
        // Registries that lack the route reply with various errors.
        Box::pin(async move { self.source.cluster_id().await.unwrap_or_default() })
    }

    fn copy(
        &mut self,
        topics: TargetTopics,
        levels: CopiedLevels,
    ) -> RegistryFuture<'_, Result<SchemaReport, String>> {
        Box::pin(
            async move { self.read_and_import(topics, &levels).await.map_err(|error| error.to_string()) },
        )
    }
}
