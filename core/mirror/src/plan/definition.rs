//! Plans the `mirror create` and `mirror delete` commands.

use super::values::describe_value;
use super::{
    MirrorPlanResult, NAME_BYTES_MAX, check_options_supported, find_mirror, format_name_list, history,
    mirror_record, mirrored_topics, topic_record,
};
use crate::catalog::SourceCatalog;
use crate::message::MirrorRejection;
use crate::ownership::TargetTopics;
use highwater_core::metadata::{
    CopiedRule, FORMAT_FEATURE, FORMAT_MIRRORS, MetadataImage, Mirror, MirrorOptions, MirrorRecord,
    MirrorTopic, PlanContext, Record,
};
use highwater_core::sorted::SortedSet;
use highwater_protocol::ErrorCode;
use std::ops::RangeInclusive;

/// The maximum number of mirrors in a cluster. Each mirror has its own connections and tasks on every broker.
const MIRRORS_MAX: usize = 32;
const DEFINITION_BYTES_MAX: usize = 1 << 20;
const INTERVALS_MS: RangeInclusive<u32> = 100..=3_600_000;
const RATE_MIN: u64 = 1024;

/// The start of the note in which `delete` names the deleted topics.
pub const DELETED_TOPICS_PREFIX: &str = "These topics are deleted: ";

/// Validates the name and definition of a `mirror create` request before the controller contacts the source.
/// Also rejects the request if the cluster's feature level is too low, or the cluster already has `MIRRORS_MAX`
/// other mirrors.
pub fn check_definition(image: &MetadataImage, name: &str, mirror: &Mirror) -> Result<(), MirrorRejection> {
    let level = image.feature_level(FORMAT_FEATURE);
    if level < FORMAT_MIRRORS {
        let message = format!(
            "Mirrors need level {FORMAT_MIRRORS} of {FORMAT_FEATURE}, and this cluster has level {level}. Once all \
             nodes run this release, raise it with `highwater cluster features upgrade`."
        );
        return Err(MirrorRejection { code: ErrorCode::UnsupportedVersion, message });
    }
    let has_valid_characters =
        name.chars().all(|it| it.is_ascii_alphanumeric() || matches!(it, '.' | '_' | '-'));
    let reason = if !has_valid_characters || !(1..=NAME_BYTES_MAX).contains(&name.len()) {
        format!("A mirror's name has 1 to {NAME_BYTES_MAX} letters, digits, '.', '_' or '-'.")
    } else if mirror_record(name, mirror.clone()).encode().len() > DEFINITION_BYTES_MAX {
        "A mirror's patterns, keys and certificates can have 1 MiB together.".to_owned()
    } else if !INTERVALS_MS.contains(&mirror.interval_ms) {
        "A mirror's interval lies between 100 ms and 1 hour.".to_owned()
    } else if mirror.bytes_per_second_max.is_some_and(|rate| rate < RATE_MIN) {
        format!("A mirror's rate is at least {RATE_MIN} bytes a second.")
    } else if image.mirrors().get(name).is_none() && image.mirrors().iter().count() >= MIRRORS_MAX {
        format!("A cluster can have {MIRRORS_MAX} mirrors.")
    } else {
        return Ok(());
    };
    Err(MirrorRejection::invalid(reason))
}

/// Plans the creation of a mirror, or the update of the existing mirror with this name. Rejects an invalid
/// definition, and an update that changes the source cluster or drops `--keep-longer`, which would delete
/// records.
pub fn create(image: &MetadataImage, name: &str, requested: &Mirror) -> MirrorPlanResult {
    check_definition(image, name, requested)?;
    let Some(existing) = image.mirrors().get(name) else {
        history::check_capacity(image, &requested.cluster_id)?;
        let mut records = vec![mirror_record(name, requested.clone())];
        records.extend(mark_later_selection(image, name, requested));
        return Ok((records, Vec::new()));
    };
    if existing.cluster_id != requested.cluster_id {
        return Err(MirrorRejection::invalid(format!(
            "The mirror {name} copies the cluster {}, and {} is the cluster {}. Give the new mirror another name.",
            existing.cluster_id, requested.bootstrap, requested.cluster_id
        )));
    }
    if existing.has_local_retention != requested.has_local_retention && !requested.has_local_retention {
        return Err(MirrorRejection::invalid(format!(
            "The mirror {name} keeps records longer than its source, and would delete them now. Repeat --keep-longer."
        )));
    }
    let changed = Mirror { is_paused: existing.is_paused, ..requested.clone() };
    if changed == **existing {
        return Ok((Vec::new(), vec![format!("The mirror {name} exists already, with these options.")]));
    }
    let mut records = vec![mirror_record(name, changed)];
    records.extend(mark_later_selection(image, name, requested));
    if existing.has_local_retention != requested.has_local_retention {
        // Replicas reload their settings only when their topic changes, so each topic gets a record.
        let next = |mirror_topic: &MirrorTopic| MirrorTopic {
            attempt: mirror_topic.attempt.wrapping_add(1),
            ..mirror_topic.clone()
        };
        records.extend(
            mirrored_topics(image, name)
                .iter()
                .map(|(topic, mirror_topic)| topic_record(topic.id, next(mirror_topic))),
        );
    }
    Ok((records, vec![format!("The mirror {name} existed already, and has the new options now.")]))
}

/// Rejects an update that turns on the copying of ACLs too late: the target controls the ACLs of writable topics, and
/// no other topic is or will be copied.
pub fn check_acls_can_follow(
    image: &MetadataImage,
    name: &str,
    requested: &Mirror,
    catalog: &SourceCatalog,
) -> Result<(), MirrorRejection> {
    let is_turned_on =
        requested.should_copy_rules && image.mirrors().get(name).is_some_and(|it| !it.should_copy_rules);
    let has_topics = image.mirrors().topics_of(name).next().is_some();
    if is_turned_on && has_topics && !TargetTopics::with_catalog(image, name, catalog).is_copying() {
        return Err(MirrorRejection::invalid(
            "Nothing is changed, because a mirror copies no ACLs for writable topics. Set them with `highwater acl allow` \
             and `highwater acl deny`. To copy the ACLs of a later stage, give --acls together with its --topics.",
        ));
    }
    Ok(())
}

/// Plans to record that `requested` changes a mirror's selection, or follows another stage or attempt.
fn mark_later_selection(image: &MetadataImage, name: &str, requested: &Mirror) -> Option<Record> {
    let mirrors = image.mirrors();
    let cluster_id = &requested.cluster_id;
    let is_later = match mirrors.get(name) {
        Some(existing) => existing.topics != requested.topics || existing.groups != requested.groups,
        None => {
            mirrors.iter().any(|(_, other)| other.cluster_id == *cluster_id)
                || mirrors.history().cluster_ids().contains(&cluster_id.as_str())
        }
    };
    (is_later && image.supports_redundancy())
        .then(|| Record::Mirror(MirrorRecord::Rule(name.to_owned(), CopiedRule::LaterSelection, true)))
}

/// Plans the metadata record that sets a mirror's options, which must follow the records of [`create`]. Returns
/// `None` if the options are unchanged. Rejects options that are too large, need a higher feature level, or
/// enable tiering without an object store.
pub fn set_options(
    image: &MetadataImage,
    context: PlanContext<'_>,
    name: &str,
    options: &MirrorOptions,
) -> Result<Option<Record>, MirrorRejection> {
    if *image.mirrors().options(name) == *options {
        return Ok(None);
    }
    check_options_supported(image, "Each of --tiered and the flags that exclude something")?;
    if options.is_tiered && image.broker_config(context.node, context.static_config).tiering.store.is_none() {
        return Err(MirrorRejection::invalid(
            "--tiered needs an object store. Set highwater.tiering.url first.",
        ));
    }
    let record = Record::Mirror(MirrorRecord::Options(name.to_owned(), Box::new(options.clone())));
    if record.encode().len() > DEFINITION_BYTES_MAX {
        return Err(MirrorRejection::invalid("A mirror's exclusions can have 1 MiB together."));
    }
    Ok(Some(record))
}

/// Plans the metadata record for `--standby`, which must follow the records of [`create`]. Returns `None` if the
/// mirror already has that option.
pub fn declare_standby(image: &MetadataImage, name: &str) -> Result<Option<Record>, MirrorRejection> {
    if !image.supports_redundancy() {
        return Err(MirrorRejection::invalid(format!(
            "--standby needs level 8 of {FORMAT_FEATURE}. Once all nodes run this release, raise it with `highwater \
             cluster features upgrade`. Until then, leave --standby out."
        )));
    }
    let record = Record::Mirror(MirrorRecord::Rule(name.to_owned(), CopiedRule::Standby, true));
    Ok((!image.mirrors().is_standby(name)).then_some(record))
}

/// Plans the deletion of a mirror. Topics that are already writable are kept. Topics that are still being
/// copied are deleted if `delete_topics` is set, and otherwise cause a rejection. Deleting an unknown mirror
/// succeeds, so the command can be retried.
pub fn delete(image: &MetadataImage, name: &str, delete_topics: bool) -> MirrorPlanResult {
    let mirror = match find_mirror(image, name) {
        Ok(mirror) => mirror,
        Err(unknown) => return Ok((Vec::new(), vec![unknown.message])),
    };
    let (promoted, copied): (Vec<_>, Vec<_>) =
        mirrored_topics(image, name).into_iter().partition(|(_, it)| it.phase.is_writable());
    let names = format_name_list(&Vec::from_iter(copied.iter().map(|(topic, _)| &*topic.name)));
    if !copied.is_empty() && !delete_topics {
        return Err(still_copying_rejection(name, &names));
    }
    let mut records = Vec::from_iter(copied.iter().map(|(topic, _)| Record::RemoveTopic { id: topic.id }));
    records.extend(promoted.iter().map(|(topic, _)| Record::Mirror(MirrorRecord::Topic(topic.id, None))));
    records.extend(history::preserve(image, name, &mirror.cluster_id));
    records.push(Record::Mirror(MirrorRecord::Mirror(name.to_owned(), None)));
    let notes = (!copied.is_empty()).then(|| format!("{DELETED_TOPICS_PREFIX}{names}."));
    Ok((records, notes.into_iter().chain(deletion_notes(image, name)).collect()))
}

/// Returns the notes that say what the deletion of a mirror and its copies leaves behind in both clusters.
pub fn deletion_notes(image: &MetadataImage, name: &str) -> Vec<String> {
    let mut notes = history::history_notes(image, name);
    notes.extend(remaining_copies_notes(image, name));
    let mut fenced = mirrored_topics(image, name);
    fenced.retain(|(_, copy)| copy.is_fenced && !copy.phase.is_writable());
    if let Some(mirror) = image.mirrors().get(name)
        && !fenced.is_empty()
    {
        let topics = Vec::from_iter(fenced.iter().map(|(topic, _)| &*topic.name));
        notes.push(format!(
            "An unfinished `promote --fence` may still deny all writes at the source to {}. Remove its ACLs there \
             before you restart the producers: {}.",
            format_name_list(&topics), unfence_command(mirror, &topics)));
    }
    notes
}

/// Names the ACLs that a mirror has copied, and its quotas and group settings, if it has promoted nothing. They
/// outlive an abandoned attempt.
fn remaining_copies_notes(image: &MetadataImage, name: &str) -> Vec<String> {
    let mirrors = image.mirrors();
    if mirrors.topics_of(name).any(|(_, copy)| copy.phase.is_writable()) {
        return Vec::new();
    }
    let mut acls = Vec::new();
    let mut values = Vec::new();
    // The mirror follows the ACLs of deleted mirrors too. A partial list could name a denial without its grants.
    let inherited = mirrors.get(name).into_iter().flat_map(|it| mirrors.history().rules_of(&it.cluster_id));
    let inherited = inherited.filter(|rule| matches!(rule, CopiedRule::Acl(_)));
    for rule in SortedSet::from_iter(mirrors.rules_of(name).chain(inherited)) {
        match rule {
            CopiedRule::Acl(acl) if image.security().acls.contains(acl) => acls.push(acl.to_string()),
            _ => values.extend(history::value_key(rule).map(|(owner, name)| describe_value(&owner, name))),
        }
    }
    let acls_note = (!acls.is_empty()).then(|| {
        format!(
            "These copied ACLs stay here until `highwater acl remove`: {}. Leave them if you will mirror this source again, \
             because no mirror restores a grant that you have removed, or if an earlier stage uses them. Remove a Deny ACL \
             only after the grants that it restricts, which `highwater acl list` shows.",
            format_name_list(&acls)
        )
    });
    let values_note =
        (!values.is_empty()).then(|| {
        format!(
            "These copied quotas and group settings stay here until `kafka-configs.sh` or `highwater group alter` removes \
             them: {}.",
            format_name_list(&values)
        )
    });
    acls_note.into_iter().chain(values_note).collect()
}

/// Returns the quoted command that removes the ACLs of `promote --fence` at the source.
pub fn unfence_command(mirror: &Mirror, topics: &[&str]) -> String {
    format!(
        "`kafka-acls.sh --bootstrap-server {} --remove --deny-principal 'User:*' --operation Write --topic {}`",
        mirror.bootstrap,
        topics.join(" --topic ")
    )
}

/// Returns the refusal to delete a mirror that still copies the listed `topics`.
pub fn still_copying_rejection(name: &str, topics: &str) -> MirrorRejection {
    MirrorRejection::invalid(format!(
        "The mirror {name} still copies {topics}. `promote` or `failover` keeps these topics, and `highwater mirror \
         delete {name} --delete-topics --execute` deletes them."
    ))
}
