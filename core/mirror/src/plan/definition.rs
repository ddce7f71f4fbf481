//! Plans the `mirror create` and `mirror delete` commands.

use super::{
    NAME_BYTES_MAX, Planned, check_takes_options, listed, members, mirror_of, mirror_record, topic_record,
};
use crate::message::Refusal;
use highwater_core::metadata::{
    CopiedRule, FORMAT_FEATURE, FORMAT_MIRRORS, MetadataImage, Mirror, MirrorOptions, MirrorRecord,
    MirrorTopic, PlanContext, Record,
};
use highwater_protocol::ErrorCode;
use std::ops::RangeInclusive;

/// The maximum number of mirrors in a cluster. Each mirror has its own connections and tasks on every broker.
const MIRRORS_MAX: usize = 32;
const DEFINITION_BYTES_MAX: usize = 1 << 20;
const INTERVALS_MS: RangeInclusive<u32> = 100..=3_600_000;
const RATE_MIN: u64 = 1024;

/// Validates the name and definition of a `mirror create` request, before the controller contacts the source.
pub fn check_definition(image: &MetadataImage, name: &str, mirror: &Mirror) -> Result<(), Refusal> {
    let level = image.level(FORMAT_FEATURE);
    if level < FORMAT_MIRRORS {
        let message = format!(
            "Mirrors need level {FORMAT_MIRRORS} of {FORMAT_FEATURE}, and this cluster has level {level}. Once all \
             nodes run this release, raise it with `highwater cluster features upgrade`."
        );
        return Err(Refusal { code: ErrorCode::UnsupportedVersion, message });
    }
    let is_plain = name.chars().all(|it| it.is_ascii_alphanumeric() || matches!(it, '.' | '_' | '-'));
    let why = if !is_plain || !(1..=NAME_BYTES_MAX).contains(&name.len()) {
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
    Err(Refusal::invalid(why))
}

/// Plans the creation of a mirror, or the update of the existing mirror with this name.
pub fn create(image: &MetadataImage, name: &str, wanted: &Mirror) -> Planned {
    check_definition(image, name, wanted)?;
    let Some(known) = image.mirrors().get(name) else {
        return Ok((vec![mirror_record(name, wanted.clone())], Vec::new()));
    };
    if known.cluster_id != wanted.cluster_id {
        return Err(Refusal::invalid(format!(
            "The mirror {name} copies the cluster {}, and {} is the cluster {}. Give the new mirror another name.",
            known.cluster_id, wanted.bootstrap, wanted.cluster_id
        )));
    }
    if known.keeps_longer != wanted.keeps_longer && !wanted.keeps_longer {
        return Err(Refusal::invalid(format!(
            "The mirror {name} keeps records longer than its source, and would delete them now. Repeat --keep-longer."
        )));
    }
    let changed = Mirror { is_paused: known.is_paused, ..wanted.clone() };
    if changed == **known {
        return Ok((Vec::new(), vec![format!("The mirror {name} exists already, with these options.")]));
    }
    let mut records = vec![mirror_record(name, changed)];
    if known.keeps_longer != wanted.keeps_longer {
        // Replicas reload their settings only when their topic changes, so each topic gets a record.
        let next = |copy: &MirrorTopic| MirrorTopic { attempt: copy.attempt.wrapping_add(1), ..copy.clone() };
        records.extend(members(image, name).iter().map(|(topic, copy)| topic_record(topic.id, next(copy))));
    }
    Ok((records, vec![format!("The mirror {name} existed already, and has the new options now.")]))
}

/// Plans the record that sets a mirror's options, which must follow the records of [`create`]. Returns `None`
/// if the options are unchanged.
pub fn set_options(
    image: &MetadataImage,
    context: PlanContext<'_>,
    name: &str,
    options: &MirrorOptions,
) -> Result<Option<Record>, Refusal> {
    if *image.mirrors().options(name) == *options {
        return Ok(None);
    }
    check_takes_options(image, "Each of --tiered and the flags that exclude something")?;
    if options.tiers && image.broker_config(context.node, context.fixed).tiering.store.is_none() {
        return Err(Refusal::invalid("--tiered needs an object store. Set highwater.tiering.url first."));
    }
    let record = Record::Mirror(MirrorRecord::Options(name.to_owned(), Box::new(options.clone())));
    if record.encode().len() > DEFINITION_BYTES_MAX {
        return Err(Refusal::invalid("A mirror's exclusions can have 1 MiB together."));
    }
    Ok(Some(record))
}

/// Plans the deletion of a mirror. Deleting an unknown mirror succeeds, so the command can be retried.
pub fn delete(image: &MetadataImage, name: &str, deletes_topics: bool) -> Planned {
    if let Err(unknown) = mirror_of(image, name) {
        return Ok((Vec::new(), vec![unknown.message]));
    }
    let (own, copied): (Vec<_>, Vec<_>) =
        members(image, name).into_iter().partition(|(_, it)| it.phase.is_own());
    let names = listed(&Vec::from_iter(copied.iter().map(|(topic, _)| &*topic.name)));
    if !copied.is_empty() && !deletes_topics {
        return Err(Refusal::invalid(format!(
            "The mirror {name} still copies {names}. `promote` or `failover` keeps these topics, and `delete \
             --delete-topics` deletes them."
        )));
    }
    let mut records = Vec::from_iter(copied.iter().map(|(topic, _)| Record::RemoveTopic { id: topic.id }));
    records.extend(own.iter().map(|(topic, _)| Record::Mirror(MirrorRecord::Topic(topic.id, None))));
    if image.mirrors().only_adds(name) && image.takes_mirror_options() {
        let mut legacy = vec![CopiedRule::OnlyAdds];
        legacy.extend(own.iter().map(|(topic, _)| CopiedRule::Promoted(topic.id)));
        legacy.extend(
            image.mirrors().rules_of(name).filter(|rule| matches!(rule, CopiedRule::Promoted(_))).cloned(),
        );
        for heir in image.mirrors().siblings(name) {
            records.extend(
                legacy
                    .iter()
                    .map(|rule| Record::Mirror(MirrorRecord::Rule(heir.to_owned(), rule.clone(), true))),
            );
        }
    }
    records.push(Record::Mirror(MirrorRecord::Mirror(name.to_owned(), None)));
    let notes = (!copied.is_empty()).then(|| format!("These topics are deleted: {names}."));
    Ok((records, Vec::from_iter(notes)))
}
