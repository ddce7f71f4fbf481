//! Plans how a source cluster's history receives what a deleted mirror has copied, and how later mirrors of that
//! cluster inherit it.

use super::follow::{RECORDS_MAX, SyncDraft};
use super::former_options::{is_option_marker, option_markers};
use super::values::{current_value, describe_value};
use super::{MirrorPlanResult, format_name_list};
use crate::catalog::SourceCatalog;
use crate::finding::{FindingVerdict, MirrorFinding, SCHEMAS_MISSING};
use crate::message::MirrorRejection;
use crate::ownership::{TargetTopics, TopicOrigin};
use crate::promotion_points::migration_of;
use crate::selection::MirrorSelection;
use crate::{saved_offsets, saved_settings};
use highwater_core::ids::TopicId;
use highwater_core::metadata::{
    CopiedRule, MetadataImage, MigratedTopic, Mirror, MirrorPhase, MirrorRecord, Record, SavedOffsetsState,
    SourceRecord, ValueOwner,
};
use highwater_core::security::{Acl, Permission, ResourceType};
use highwater_core::sorted::{SortedMap, SortedSet};

/// The maximum number of source clusters that have a mirror or a history.
const SOURCES_MAX: usize = 256;

pub(crate) fn source_record(record: SourceRecord) -> Record {
    Record::Mirror(MirrorRecord::Source(Box::new(record)))
}

/// Rejects a new source beyond `SOURCES_MAX`. Evicting a history instead could grant revoked permissions again.
pub(super) fn check_capacity(image: &MetadataImage, cluster_id: &str) -> Result<(), MirrorRejection> {
    let mut ids = image.mirrors().history().cluster_ids();
    ids.extend(image.mirrors().iter().map(|(_, mirror)| mirror.cluster_id.as_str()));
    if ids.len() < SOURCES_MAX || ids.contains(&cluster_id) {
        return Ok(());
    }
    Err(MirrorRejection::invalid(format!(
        "A cluster can remember {SOURCES_MAX} sources. `highwater mirror forget CLUSTER_ID` removes one of them: {}.",
        format_name_list(&Vec::from_iter(ids))
    )))
}

const FORGOTTEN_TOPICS: &str = "Finish any rollback before you forget the source. Afterwards, `topic delete` neither \
    warns that a migrated topic may be the only copy of its records, nor saves its groups' offsets. \
    Topics that no longer count as migrated";

/// Plans `mirror forget`, which removes the history of a source that has no mirror. The notes list the effects.
///
/// An ACL that exists and still follows the source keeps its entry, because no mirror could revoke it otherwise. So
/// does an unchanged quota or group setting, unless a promoted topic exists.
pub fn forget(image: &MetadataImage, cluster_id: &str) -> MirrorPlanResult {
    check_forgettable(image, cluster_id)?;
    let history = image.mirrors().history();
    let topics = TargetTopics::new(&without_deleted_promotions(image, cluster_id), cluster_id);
    let mut records = Vec::new();
    let mut effects: SortedMap<&str, SortedSet<String>> = SortedMap::new();
    let mut report = |title, item: String| {
        effects.entry(title).or_default().insert(item);
    };
    for rule in history.rules_of(cluster_id) {
        match rule {
            CopiedRule::Acl(acl) | CopiedRule::RevokedGrant(acl) if !image.security().acls.contains(acl) => {
                // Such a grant may cover the cluster, or the groups and transactional ids of the promoted topics' clients.
                let is_broad_grant =
                    acl.resource_type != ResourceType::Topic && acl.permission == Permission::Allow;
                if is_broad_grant && topics.has_topic_in_use() {
                    report("Grants that stay revoked while a promoted topic exists", acl.to_string());
                    let revoked = CopiedRule::RevokedGrant(acl.clone());
                    if *rule == revoked {
                        continue;
                    }
                    records.push(SourceRecord::Rule(cluster_id.to_owned(), revoked, true));
                } else {
                    report("ACLs that were deleted here, and that a mirror may copy again", acl.to_string());
                }
            }
            CopiedRule::Acl(acl) if topics.is_used_after_migration(acl) => {
                report("ACLs that become this cluster's own", acl.to_string());
                if acl.permission == Permission::Allow {
                    records.push(SourceRecord::Rule(
                        cluster_id.to_owned(),
                        CopiedRule::ReleasedAcl(acl.clone()),
                        true,
                    ));
                }
            }
            CopiedRule::ReleasedAcl(acl) if image.security().acls.contains(acl) => continue,
            CopiedRule::Acl(acl) => {
                report("ACLs that stay in the history, so that a mirror can revoke them", acl.to_string());
                continue;
            }
            CopiedRule::Value(owner, name, value)
                if !topics.has_topic_in_use()
                    && current_value(image, owner, name).as_ref() == Some(value) =>
            {
                report(
                    "Quotas and group settings that stay in the history, so that a mirror can update them",
                    describe_value(owner, name),
                );
                continue;
            }
            CopiedRule::Value(..) | CopiedRule::Quota(..) => {
                let (owner, name) = value_key(rule).expect("both variants have a key");
                report(
                    "Quotas and group settings that become this cluster's own",
                    describe_value(&owner, name),
                );
            }
            CopiedRule::WithheldBlock(acl) | CopiedRule::AppliedBlock(acl) => {
                report("Denials and revoked grants that then count as the source's policy", acl.to_string());
            }
            CopiedRule::MigratedName(name) => report(FORGOTTEN_TOPICS, name.clone()),
            CopiedRule::SavedSetting(topic, ..) => {
                report("Topics that lose their saved settings", topic.clone());
            }
            CopiedRule::Registry(id) => {
                report("Clusters whose schema registry a mirror may then replace with another", id.clone());
            }
            CopiedRule::ExcludedAcls(pattern) => report("Exclusions of ACLs that end", pattern.clone()),
            CopiedRule::MigratedWithoutAcls(name) => {
                report(
                    "Topics that moved with --no-acls, and that a copied grant may then open",
                    name.clone(),
                );
            }
            _ => {}
        }
        records.push(SourceRecord::Rule(cluster_id.to_owned(), rule.clone(), false));
    }
    for (key, saved) in history.target_offsets() {
        if key.cluster_id == cluster_id && saved.state == SavedOffsetsState::Pending {
            report("Groups that lose their saved offsets", key.group.clone());
        }
    }
    records.extend(history.topics_of(cluster_id).map(|id| SourceRecord::Topic(id, None)));
    let offsets = history.all_offsets().filter(|(key, _)| key.cluster_id == cluster_id);
    records.extend(offsets.map(|(key, _)| SourceRecord::Offsets(key.clone(), None)));
    let notes = effects
        .into_iter()
        .map(|(title, items)| format!("{title}: {}.", format_name_list(&Vec::from_iter(items))));
    Ok((records.into_iter().map(source_record).collect(), notes.collect()))
}

/// Returns `image` as if the deleted topics had never been promoted. Their ACLs then follow the source again.
fn without_deleted_promotions(image: &MetadataImage, cluster_id: &str) -> MetadataImage {
    let names = image.mirrors().history().migrated_names(cluster_id);
    let removals = names.filter(|name| image.topic(name).is_none()).map(|name| {
        source_record(SourceRecord::Rule(
            cluster_id.to_owned(),
            CopiedRule::MigratedName(name.to_owned()),
            false,
        ))
    });
    image.replayed(&Vec::from_iter(removals))
}

/// Rejects a `cluster_id` that has neither a mirror nor a history.
pub(super) fn check_source_is_known(image: &MetadataImage, cluster_id: &str) -> Result<(), MirrorRejection> {
    let has_mirror = image.mirrors().iter().any(|(_, mirror)| mirror.cluster_id == cluster_id);
    if has_mirror { Ok(()) } else { check_forgettable(image, cluster_id) }
}

fn check_forgettable(image: &MetadataImage, cluster_id: &str) -> Result<(), MirrorRejection> {
    let known = Vec::from_iter(image.mirrors().history().cluster_ids());
    let mirror = image.mirrors().iter().find(|(_, mirror)| mirror.cluster_id == cluster_id);
    let reason = if let Some((name, _)) = mirror {
        format!(
            "The mirror {name} copies that source. Run `highwater mirror delete {name}` first, or give --group."
        )
    } else if known.contains(&cluster_id) {
        return Ok(());
    } else if let Some(mirror) = image.mirrors().get(cluster_id) {
        format!(
            "That is a mirror's name. Delete the mirror, and give its source's cluster id: {}.",
            mirror.cluster_id
        )
    } else if known.is_empty() {
        "This cluster has no history of any source, so there is nothing to forget.".to_owned()
    } else {
        format!("That source has no history. Give one of these cluster ids: {}.", format_name_list(&known))
    };
    Err(MirrorRejection::invalid(reason))
}

/// The start of the note in which `delete` confirms that other mirrors can continue its work.
pub const HISTORY_SAVED_PREFIX: &str = "This cluster saves the history of the source ";

/// Returns the notes that say what outlives the named mirror if it is deleted now.
pub fn history_notes(image: &MetadataImage, name: &str) -> Vec<String> {
    let Some(mirror) = image.mirrors().get(name) else { return Vec::new() };
    if !image.supports_redundancy() {
        let note = "This cluster's feature level saves no history: a later mirror restores no offsets, repeats no \
                    exclusions, and does not revoke the ACLs copied so far. After `highwater cluster features upgrade`, \
                    deletions save it.";
        return vec![note.to_owned()];
    }
    let has_history = image.mirrors().history().cluster_ids().contains(&mirror.cluster_id.as_str());
    if !has_history && preserve(image, name, &mirror.cluster_id).is_empty() {
        return Vec::new();
    }
    let mut notes = vec![format!("{HISTORY_SAVED_PREFIX}{} for later mirrors.", mirror.cluster_id)];
    notes.extend(saved_offsets::deletion_notes(image, name, &mirror.cluster_id));
    notes
}

/// Plans to remember the `conflicts` that remain when `mirror` no longer copies schemas, or to drop the remembered
/// ones once it does.
pub fn record_schema_conflicts(image: &MetadataImage, mirror: &Mirror, conflicts: &[String]) -> Vec<Record> {
    let rules = if mirror.schemas_url.is_some() || !image.supports_redundancy() {
        let rules = image.mirrors().history().rules_of(&mirror.cluster_id);
        Vec::from_iter(rules.filter(|rule| matches!(rule, CopiedRule::SchemaConflict(_))).cloned())
    } else {
        conflicts.iter().cloned().map(CopiedRule::SchemaConflict).collect()
    };
    let record = |rule| SourceRecord::Rule(mirror.cluster_id.clone(), rule, mirror.schemas_url.is_none());
    rules.into_iter().map(record).map(source_record).collect()
}

pub(super) fn schema_conflict_findings(image: &MetadataImage, mirror: &Mirror) -> Vec<MirrorFinding> {
    let finding = |rule: &CopiedRule| {
        let CopiedRule::SchemaConflict(conflict) = rule else { return None };
        Some(MirrorFinding::new(FindingVerdict::Note, format!("{conflict} {SCHEMAS_MISSING}")))
    };
    image.mirrors().history().rules_of(&mirror.cluster_id).filter_map(finding).collect()
}

/// Plans to remember the names of topics that were promoted before metadata format level 8, and to drop those of
/// topics that are being copied again.
pub(super) fn record_migrated_names(
    image: &MetadataImage,
    cluster_id: &str,
    topics: &TargetTopics,
) -> Vec<Record> {
    if !image.supports_redundancy() {
        return Vec::new();
    }
    let known = SortedSet::from_iter(image.mirrors().history().migrated_names(cluster_id));
    let added = topics.names(TopicOrigin::Promoted).filter(|name| !known.contains(name));
    let removed = topics.names(TopicOrigin::Copied).filter(|name| known.contains(name));
    let record = |name: &str| {
        let rule = CopiedRule::MigratedName(name.to_owned());
        source_record(SourceRecord::Rule(cluster_id.to_owned(), rule, !known.contains(&name)))
    };
    added.chain(removed).take(RECORDS_MAX).map(record).collect()
}

/// Plans to remember the name of a topic of `mirror`, and to drop its saved settings, for the batch that makes the topic
/// writable.
pub(super) fn record_migrated_name(
    image: &MetadataImage,
    mirror: &str,
    topic: &str,
    phase: &MirrorPhase,
) -> Vec<Record> {
    if !image.supports_redundancy() {
        return Vec::new();
    }
    let Some(mirror) = image.mirrors().get(mirror) else {
        return Vec::new();
    };
    let record =
        |rule, is_present| source_record(SourceRecord::Rule(mirror.cluster_id.clone(), rule, is_present));
    let mut records = saved_settings::discard(image, &mirror.cluster_id, topic);
    if matches!(phase, MirrorPhase::Promoted(_)) {
        let markers =
            image.mirrors().history().rules_of(&mirror.cluster_id).filter(|it| is_option_marker(it));
        records.extend(markers.map(|marker| record(marker.clone(), false)));
    }
    records.extend([
        record(CopiedRule::MigratedName(topic.to_owned()), true),
        record(CopiedRule::DeletedCopy(topic.to_owned()), false),
        record(CopiedRule::FailedOverName(topic.to_owned()), matches!(phase, MirrorPhase::FailedOver(_))),
        record(CopiedRule::MigratedWithoutAcls(topic.to_owned()), !mirror.should_copy_rules),
    ]);
    records
}

impl SyncDraft<'_> {
    /// Plans to remember which copies the source has retired, given those that it has `deleted`. A source without any
    /// of the mirror's topics has probably lost them, so applications will move with the failover.
    pub(super) fn record_retired_names(&mut self, deleted: &SortedSet<&str>, catalog: &SourceCatalog) {
        let image = self.image().clone();
        if !image.supports_redundancy() || self.mirror.is_paused {
            return;
        }
        let retired = if catalog.topics.is_empty() { &SortedSet::new() } else { deleted };
        let rules = retired.iter().map(|name| CopiedRule::RetiredName((*name).to_owned()));
        let added = rules.filter(|rule| !self.inherited_rules.contains(rule));
        let has_ended = |name: &str| {
            image.topic(name).is_none_or(|topic| {
                image.mirrors().role_of(topic.id).is_some_and(|role| role.name == self.name)
                    && !retired.contains(&name)
            })
        };
        let ended = self
            .inherited_rules
            .iter()
            .filter(|rule| matches!(rule, CopiedRule::RetiredName(name) if has_ended(name)));
        let entries = added.map(|rule| (rule, true)).chain(ended.map(|rule| (rule.clone(), false)));
        let record = |(rule, is_present)| {
            source_record(SourceRecord::Rule(catalog.cluster_id.clone(), rule, is_present))
        };
        self.records.extend(entries.take(RECORDS_MAX).map(record));
    }
}

/// Plans the records that preserve what a mirror has copied, for the batch that deletes the mirror.
pub(super) fn preserve(image: &MetadataImage, name: &str, cluster_id: &str) -> Vec<Record> {
    let topics = migrated_topics(image, name, cluster_id);
    if !image.supports_redundancy() {
        return pass_to_siblings(image, name, &topics);
    }
    let mirrors = image.mirrors();
    let keys = SortedSet::from_iter(mirrors.rules_of(name).filter_map(value_key));
    let outdated = mirrors
        .history()
        .rules_of(cluster_id)
        .filter(|rule| value_key(rule).is_some_and(|key| keys.contains(&key)));
    let copied = mirrors.rules_of(name).filter(|rule| {
        matches!(rule, CopiedRule::Acl(_) | CopiedRule::ReleasedAcl(_)) || value_key(rule).is_some()
    });
    let names = topics.iter().filter_map(|(id, _)| image.topic_by_id(*id));
    let mut markers = Vec::from_iter(names.map(|topic| CopiedRule::MigratedName(topic.name.to_string())));
    let exclusion = mirrors.options(name).excluded_acls.clone();
    if !exclusion.is_empty() {
        markers.push(CopiedRule::ExcludedAcls(exclusion));
    }
    markers.extend(mirrors.options(name).excluded_settings.iter().cloned().map(CopiedRule::ExcludedSetting));
    markers.extend(option_markers(image, name));
    let groups = mirrors.options(name).excluded_groups.clone();
    if !groups.is_empty() {
        let own = topics.iter().filter(|(id, _)| mirrors.topic(*id).is_some());
        markers.extend(own.map(|(id, _)| CopiedRule::ExcludedGroups(*id, groups.clone())));
    }
    let rules = outdated.map(|rule| (rule, false)).chain(copied.chain(&markers).map(|rule| (rule, true)));
    rules
        .map(|(rule, is_present)| SourceRecord::Rule(cluster_id.to_owned(), rule.clone(), is_present))
        .chain(topics.into_iter().map(|(id, topic)| SourceRecord::Topic(id, Some(topic))))
        .map(source_record)
        .collect()
}

/// Returns the topics that a mirror has made writable, or has inherited at metadata format level 7.
fn migrated_topics(image: &MetadataImage, name: &str, cluster_id: &str) -> Vec<(TopicId, MigratedTopic)> {
    let own = image.mirrors().topics_of(name).filter_map(|(id, _)| Some((id, migration_of(image, id)?)));
    let unknown = MigratedTopic {
        cluster_id: cluster_id.to_owned(),
        source_id: TopicId::ZERO,
        ends: Vec::new(),
        failover_ends: Vec::new(),
    };
    let inherited = image.mirrors().rules_of(name).filter_map(|rule| match rule {
        CopiedRule::Promoted(id) => image.topic_by_id(*id).map(|_| (*id, unknown.clone())),
        _ => None,
    });
    own.chain(inherited).collect()
}

/// Metadata format level 7 has no history, so only the remaining mirrors of the source learn of promotions.
fn pass_to_siblings(image: &MetadataImage, name: &str, topics: &[(TopicId, MigratedTopic)]) -> Vec<Record> {
    if !image.mirrors().is_add_only(name) || !image.supports_mirror_options() {
        return Vec::new();
    }
    let mut records = Vec::new();
    for sibling in image.mirrors().siblings(name) {
        let rules = topics.iter().map(|(id, _)| CopiedRule::Promoted(*id)).chain([CopiedRule::AddOnly]);
        records.extend(rules.map(|rule| Record::Mirror(MirrorRecord::Rule(sibling.to_owned(), rule, true))));
    }
    records
}

/// Returns the entries of the source's history that a mirror treats as if it had copied them itself.
pub(super) fn inherited_rules(
    image: &MetadataImage,
    name: &str,
    mirror: &Mirror,
    catalog: &SourceCatalog,
) -> SortedSet<CopiedRule> {
    let mirrors = image.mirrors();
    let mut rules = SortedSet::from_iter(mirrors.history().rules_of(&mirror.cluster_id).cloned());
    if rules.is_empty() {
        return rules;
    }
    let selection = MirrorSelection::compile(mirror, &mirrors.options(name));
    let own_keys = SortedSet::from_iter(mirrors.rules_of(name).filter_map(value_key));
    let is_only_mirror = mirrors.siblings(name).next().is_none();
    rules.retain(|rule| match rule {
        // A missing denial is evaluated like a new one, because the mirror may copy grants that it restricts.
        CopiedRule::Acl(acl)
            if acl.permission == Permission::Deny && !image.security().acls.contains(acl) =>
        {
            false
        }
        // An exclusion must neither remove an ACL that another mirror follows, nor erase that an operator has deleted one.
        CopiedRule::Acl(acl) if catalog.excluded_acls.contains(acl) => {
            is_only_mirror && image.security().acls.contains(acl)
        }
        // The catalog lacks the settings of other groups, although the source may still have them.
        CopiedRule::Value(ValueOwner::Group(id), ..)
            if !selection.as_ref().is_ok_and(|it| it.is_group_selected(id)) =>
        {
            false
        }
        _ => value_key(rule).is_none_or(|key| !own_keys.contains(&key)),
    });
    rules
}

/// Returns the ACLs that any mirror of the source has copied, or has seen in both clusters.
pub(super) fn recorded_acls<'a>(
    image: &'a MetadataImage,
    name: &'a str,
    cluster_id: &'a str,
) -> SortedSet<&'a Acl> {
    let mirrors = image.mirrors();
    let of_mirrors = mirrors.siblings(name).chain([name]).flat_map(|it| mirrors.rules_of(it));
    let acls = of_mirrors.chain(mirrors.history().rules_of(cluster_id)).filter_map(|rule| match rule {
        CopiedRule::Acl(acl) | CopiedRule::ReleasedAcl(acl) => Some(acl),
        _ => None,
    });
    acls.collect()
}

/// Returns the owner and name of the quota or group setting that `rule` records, if any.
pub(super) fn value_key(rule: &CopiedRule) -> Option<(ValueOwner, &str)> {
    match rule {
        CopiedRule::Value(owner, name, _) => Some((owner.clone(), name)),
        CopiedRule::Quota(entity, name) => Some((ValueOwner::Clients(entity.clone()), name)),
        _ => None,
    }
}
