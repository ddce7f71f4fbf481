//! Plans how a source cluster's history receives what a deleted mirror has copied, and how later mirrors of that
//! cluster inherit it.

use super::{MirrorPlanResult, format_name_list};
use crate::catalog::SourceCatalog;
use crate::message::MirrorRejection;
use crate::selection::MirrorSelection;
use highwater_core::ids::TopicId;
use highwater_core::metadata::{
    CopiedRule, MetadataImage, MigratedTopic, Mirror, MirrorPhase, MirrorRecord, Record, SourceRecord,
    ValueOwner,
};
use highwater_core::sorted::SortedSet;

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

/// Plans `mirror forget`, which removes the history of a source that has no mirror. The command is idempotent.
pub fn forget(image: &MetadataImage, cluster_id: &str) -> MirrorPlanResult {
    if let Some((name, _)) = image.mirrors().iter().find(|(_, mirror)| mirror.cluster_id == cluster_id) {
        return Err(MirrorRejection::invalid(format!(
            "The mirror {name} copies this cluster. Run `highwater mirror delete {name}` first."
        )));
    }
    let history = image.mirrors().history();
    let rules = history
        .rules_of(cluster_id)
        .map(|rule| SourceRecord::Rule(cluster_id.to_owned(), rule.clone(), false));
    let topics = history.topics_of(cluster_id).map(|id| SourceRecord::Topic(id, None));
    let offsets = history.all_offsets().filter(|(key, _)| key.cluster_id == cluster_id);
    let offsets = offsets.map(|(key, _)| SourceRecord::Offsets(key.clone(), None));
    let records = Vec::from_iter(rules.chain(topics).chain(offsets).map(source_record));
    let known = Vec::from_iter(history.cluster_ids());
    let note = if !records.is_empty() {
        format!("The history of the source {cluster_id} is deleted.")
    } else if known.is_empty() {
        "No source has a history.".to_owned()
    } else {
        format!("That source has no history. These have one: {}.", format_name_list(&known))
    };
    Ok((records, vec![note]))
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
    let copied =
        mirrors.rules_of(name).filter(|rule| matches!(rule, CopiedRule::Acl(_)) || value_key(rule).is_some());
    let rules = outdated.map(|rule| (rule, false)).chain(copied.map(|rule| (rule, true)));
    rules
        .map(|(rule, is_present)| SourceRecord::Rule(cluster_id.to_owned(), rule.clone(), is_present))
        .chain(topics.into_iter().map(|(id, topic)| SourceRecord::Topic(id, Some(topic))))
        .map(source_record)
        .collect()
}

/// Returns the topics that a mirror has made writable, or has inherited at metadata format level 7.
fn migrated_topics(image: &MetadataImage, name: &str, cluster_id: &str) -> Vec<(TopicId, MigratedTopic)> {
    let origin = |source_id, ends| MigratedTopic { cluster_id: cluster_id.to_owned(), source_id, ends };
    let own = image.mirrors().topics_of(name).filter_map(|(id, topic)| match &topic.phase {
        MirrorPhase::Promoted(ends) => Some((id, origin(topic.source_id, ends.clone()))),
        phase => phase.is_writable().then(|| (id, origin(topic.source_id, Vec::new()))),
    });
    let inherited = image.mirrors().rules_of(name).filter_map(|rule| match rule {
        CopiedRule::Promoted(id) => image.topic_by_id(*id).map(|_| (*id, origin(TopicId::ZERO, Vec::new()))),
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
    let is_only_stage = !mirrors.is_add_only(name) && mirrors.siblings(name).next().is_none();
    rules.retain(|rule| match rule {
        // An exclusion must neither remove another stage's ACL, nor erase that an operator has deleted one.
        CopiedRule::Acl(acl) if catalog.excluded_acls.contains(acl) => {
            is_only_stage && image.security().acls.contains(acl)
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

/// Returns the owner and name of the quota or group setting that `rule` records, if any.
fn value_key(rule: &CopiedRule) -> Option<(ValueOwner, &str)> {
    match rule {
        CopiedRule::Value(owner, name, _) => Some((owner.clone(), name)),
        CopiedRule::Quota(entity, name) => Some((ValueOwner::Clients(entity.clone()), name)),
        _ => None,
    }
}
