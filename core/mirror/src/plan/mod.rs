//! The metadata records for the operator's commands. [`follow`] has those for news from the source.

mod follow;

pub use follow::{NEW_TOPICS_MAX, follow, renew_current};

use crate::catalog::Catalog;
use crate::message::{Refusal, Scope};
use crate::promotion::{SourceEnds, hindrances, is_current};
use crate::status::{CopyState, PartitionReport, Reports, Stop};
use highwater_core::ids::{LeaderEpoch, Offset, PartitionEpoch, TopicId, TopicPartition};
use highwater_core::metadata::{
    FORMAT_FEATURE, FORMAT_MIRRORS, MetadataImage, Mirror, MirrorCut, MirrorPhase, MirrorRecord, MirrorTopic,
    PartitionState, Record, Topic,
};
use highwater_core::replica::PROMOTED_EPOCH_MIN;
use highwater_core::time::Timestamp;
use highwater_protocol::ErrorCode;
use std::ops::RangeInclusive;

/// Each mirror has its own connections and tasks on every broker.
const MIRRORS_MAX: usize = 32;
const NAME_BYTES_MAX: usize = 64;
const DEFINITION_BYTES_MAX: usize = 1 << 20;
const INTERVALS_MS: RangeInclusive<u32> = 100..=3_600_000;
const RATE_MIN: u64 = 1024;

/// How many names a message shows.
const NAMES_MAX: usize = 10;

/// Records, and sentences for the operator.
pub type Planned = Result<(Vec<Record>, Vec<String>), Refusal>;

/// A topic of a mirror.
pub type Member<'a> = (&'a Topic, &'a MirrorTopic);

/// The first few names, and how many more there are.
pub fn listed<T: AsRef<str>>(names: &[T]) -> String {
    let first = Vec::from_iter(names.iter().take(NAMES_MAX).map(AsRef::as_ref)).join(", ");
    match names.len().saturating_sub(NAMES_MAX) {
        0 => first,
        more => format!("{first} and {more} more"),
    }
}

fn mirror_record(name: &str, mirror: Mirror) -> Record {
    Record::Mirror(MirrorRecord::Mirror(name.to_owned(), Some(Box::new(mirror))))
}

fn topic_record(id: TopicId, topic: MirrorTopic) -> Record {
    Record::Mirror(MirrorRecord::Topic(id, Some(Box::new(topic))))
}

/// The mirror of this name.
pub fn mirror_of<'a>(image: &'a MetadataImage, name: &str) -> Result<&'a Mirror, Refusal> {
    image.mirrors().get(name).map(|mirror| &**mirror).ok_or_else(|| {
        let name = &name[..name.floor_char_boundary(NAME_BYTES_MAX)];
        Refusal::invalid(format!("There is no mirror named '{name}'."))
    })
}

/// All topics of a mirror, by name.
pub fn members<'a>(image: &'a MetadataImage, mirror: &'a str) -> Vec<Member<'a>> {
    let topics = image.mirrors().topics_of(mirror);
    let mut members =
        Vec::from_iter(topics.filter_map(|(id, copy)| Some((&**image.topic_by_id(id)?, &**copy))));
    members.sort_by_key(|(topic, _)| &topic.name);
    members
}

/// The topics that a command names, each once.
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

/// Checks what `create` says, before the source is asked.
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

/// Plans a new mirror, or other options for the one of this name.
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
        // Replicas take new settings when their topic changes.
        let next = |copy: &MirrorTopic| MirrorTopic { attempt: copy.attempt.wrapping_add(1), ..copy.clone() };
        records.extend(members(image, name).iter().map(|(topic, copy)| topic_record(topic.id, next(copy))));
    }
    Ok((records, vec![format!("The mirror {name} existed already, and has the new options now.")]))
}

/// Plans the end of a mirror. One that does not exist is no error, so the command can be repeated.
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
    records.push(Record::Mirror(MirrorRecord::Mirror(name.to_owned(), None)));
    let notes = (!copied.is_empty()).then(|| format!("These topics are deleted: {names}."));
    Ok((records, Vec::from_iter(notes)))
}

/// Plans a pause.
pub fn pause(image: &MetadataImage, scope: &Scope) -> Planned {
    let topics = in_scope(image, scope)?;
    if scope.topics.is_empty() {
        let paused = Mirror { is_paused: true, ..mirror_of(image, &scope.mirror)?.clone() };
        return Ok((vec![mirror_record(&scope.mirror, paused)], Vec::new()));
    }
    let (mut records, mut notes) = (Vec::new(), Vec::new());
    for (topic, copy) in topics {
        if copy.phase.is_own() {
            notes.push(format!("{} is promoted, and no longer copied.", topic.name));
        } else {
            records.push(topic_record(topic.id, MirrorTopic { is_paused: true, ..copy.clone() }));
        }
    }
    Ok((records, notes))
}

/// What `resume --truncate` goes by.
#[derive(Clone, Copy, Debug)]
pub struct Truncation<'a> {
    /// The source as it is now. A topic that was created again has its new id here.
    pub catalog: &'a Catalog,
    /// The time at which a new copy begins.
    pub now: Timestamp,
}

/// Plans the end of a pause, and another attempt for stopped partitions.
pub fn resume(
    image: &MetadataImage,
    scope: &Scope,
    reports: &Reports,
    cut: Option<Truncation<'_>>,
) -> Planned {
    let mirror = mirror_of(image, &scope.mirror)?;
    let (mut records, mut notes) = (Vec::new(), Vec::new());
    if mirror.is_paused && !scope.topics.is_empty() {
        return Err(Refusal::invalid(format!(
            "The whole mirror {} is paused: name no topics.",
            scope.mirror
        )));
    }
    if mirror.is_paused {
        records.push(mirror_record(&scope.mirror, Mirror { is_paused: false, ..mirror.clone() }));
    }
    for (topic, copy) in in_scope(image, scope)?.into_iter().filter(|(_, copy)| !copy.phase.is_own()) {
        let mut next =
            MirrorTopic { is_paused: false, attempt: copy.attempt.wrapping_add(1), ..copy.clone() };
        let stops = stops(topic, reports);
        match cut {
            Some(cut) => truncate(topic, &stops, cut, &mut next, (&mut records, &mut notes)),
            None if stops.iter().any(|(_, stop)| matches!(stop, Stop::Outdated(_))) => {
                notes.push(format!("{} goes on, and may keep keys that the source has deleted.", topic.name));
                next.current_at = None;
            }
            None => {}
        }
        if copy.is_paused || !stops.is_empty() || next.source_id != copy.source_id {
            records.push(topic_record(topic.id, next));
        }
    }
    if cut.is_some() && notes.is_empty() {
        notes.push("No partition has records to drop.".to_owned());
    }
    Ok((records, notes))
}

/// The partitions of a topic whose present leaders have stopped.
fn stops<'a>(topic: &Topic, reports: &'a Reports) -> Vec<(&'a PartitionReport, &'a Stop)> {
    let mut stops = Vec::new();
    for (index, state) in topic.partitions.iter() {
        if let Some(report) = reports.get(&TopicPartition { topic_id: topic.id, partition: *index })
            && let CopyState::Stopped(stop) = &report.state
            && is_current(report, state)
        {
            stops.push((report, stop));
        }
    }
    stops
}

fn truncate(
    topic: &Topic,
    stops: &[(&PartitionReport, &Stop)],
    Truncation { catalog, now }: Truncation<'_>,
    next: &mut MirrorTopic,
    (records, notes): (&mut Vec<Record>, &mut Vec<String>),
) {
    let source = catalog.topics.iter().find(|source| *source.name == *topic.name);
    let mut cuts = Vec::new();
    if let Some(source) = source.filter(|it| it.id != next.source_id && next.source_id != TopicId::ZERO) {
        (next.source_id, next.current_at) = (source.id, Some(now));
        cuts.extend(topic.partitions.iter().map(|(index, _)| (*index, Offset::ZERO)));
        notes.push(format!("{} is copied anew, from the source's new topic of that name.", topic.name));
    } else {
        for (report, stop) in stops {
            let to = match stop {
                Stop::Diverged(at) if *at > report.start => *at,
                Stop::Diverged(_) | Stop::Outdated(_) | Stop::Overtaken(_) => Offset::ZERO,
                Stop::Deleted | Stop::Recreated | Stop::Unreadable(..) => continue,
            };
            let (index, first, end) = (report.partition.partition, to.max(report.start), report.end);
            notes.push(format!(
                "{} partition {index} drops {} offsets, from {first} on.",
                topic.name,
                end.0 - first.0
            ));
            cuts.push((index, to));
        }
    }
    for (index, to) in cuts {
        let state = in_next_epoch(topic.partitions.get(&index).expect("it is a partition of the topic"), 0);
        // A replica that was away has not made an earlier cut, but it follows a leader that has before it can lead.
        next.cuts.retain(|cut| cut.partition != index);
        next.cuts.push(MirrorCut { partition: index, leader_epoch: state.leader_epoch, to });
        records.push(Record::PartitionChange {
            partition: TopicPartition { topic_id: topic.id, partition: index },
            state,
        });
    }
}

/// The same leader in a new epoch. Both epochs leap alike: a leap of the leader epoch alone is the sign of a restore.
fn in_next_epoch(state: &PartitionState, leap: i32) -> PartitionState {
    PartitionState {
        leader_epoch: LeaderEpoch(state.leader_epoch.0 + leap + 1),
        partition_epoch: PartitionEpoch(state.partition_epoch.0 + leap + 1),
        ..state.clone()
    }
}

/// Plans the first step of `promote`: producers are told to try again.
pub fn begin_promotion(image: &MetadataImage, scope: &Scope, fences: bool) -> Planned {
    let is_paused = mirror_of(image, &scope.mirror)?.is_paused;
    let mut records = Vec::new();
    for (topic, copy) in in_scope(image, scope)?.into_iter().filter(|(_, copy)| !copy.phase.is_own()) {
        if is_paused || copy.is_paused {
            let why = format!("{} is paused: `resume` it first, or use `failover`.", topic.name);
            return Err(Refusal::invalid(why));
        }
        if copy.phase == MirrorPhase::FailingOver {
            return Err(Refusal::invalid(format!("A failover of {} is under way.", topic.name)));
        }
        let next = MirrorTopic {
            phase: MirrorPhase::Promoting,
            is_fenced: copy.is_fenced || fences,
            ..copy.clone()
        };
        if next != *copy {
            records.push(topic_record(topic.id, next));
        }
    }
    Ok((records, Vec::new()))
}

/// Plans the promotion of all these topics together. Without records, the sentences say what it waits for.
pub fn promote(image: &MetadataImage, topics: &[(TopicId, SourceEnds)], reports: &Reports) -> Planned {
    let (mut records, mut waits) = (Vec::new(), Vec::new());
    for (id, source) in topics {
        match image.mirrors().topic(*id).map(|copy| &copy.phase) {
            Some(MirrorPhase::Promoting) => waits.extend(hindrances(image, *id, source, reports)),
            Some(MirrorPhase::Promoted(_)) => continue,
            _ => waits.push("another command has changed a topic meanwhile".to_owned()),
        }
        let ends = source.partitions.iter().map(|partition| partition.end).collect();
        let_producers_in(image, *id, MirrorPhase::Promoted(ends), &mut records);
    }
    Ok((if waits.is_empty() { records } else { Vec::new() }, waits))
}

/// Plans the first step of `failover`: the leaders stop copying, so that they can say what they have.
pub fn begin_failover(image: &MetadataImage, scope: &Scope) -> Planned {
    let mut records = Vec::new();
    for (topic, copy) in in_scope(image, scope)? {
        if matches!(copy.phase, MirrorPhase::Copying | MirrorPhase::Promoting) {
            records.push(topic_record(
                topic.id,
                MirrorTopic { phase: MirrorPhase::FailingOver, ..copy.clone() },
            ));
        }
    }
    Ok((records, Vec::new()))
}

/// Plans the second step of `failover`.
pub fn fail_over(image: &MetadataImage, scope: &Scope, reports: &Reports) -> Planned {
    let mut records = Vec::new();
    for (topic, _) in in_scope(image, scope)?.into_iter().filter(|(_, copy)| !copy.phase.is_own()) {
        let end = |(index, state): (&_, &PartitionState)| {
            let report = reports.get(&TopicPartition { topic_id: topic.id, partition: *index })?;
            (is_current(report, state) && report.state != CopyState::Copying).then_some(report.end)
        };
        let ends = topic.partitions.iter().map(end).collect();
        let_producers_in(image, topic.id, MirrorPhase::FailedOver(ends), &mut records);
    }
    Ok((records, Vec::new()))
}

/// Plans that these topics are copied again, because the command that began their promotion is gone.
pub fn lapse(image: &MetadataImage, topics: &[TopicId]) -> Vec<Record> {
    let mut records = Vec::new();
    for id in topics {
        if let Some(copy) = image.mirrors().topic(*id)
            && matches!(copy.phase, MirrorPhase::Promoting | MirrorPhase::FailingOver)
        {
            records.push(topic_record(*id, MirrorTopic { phase: MirrorPhase::Copying, ..(**copy).clone() }));
        }
    }
    records
}

fn let_producers_in(image: &MetadataImage, id: TopicId, phase: MirrorPhase, records: &mut Vec<Record>) {
    let (Some(topic), Some(copy)) = (image.topic_by_id(id), image.mirrors().topic(id)) else { return };
    for (index, state) in topic.partitions.iter() {
        let partition = TopicPartition { topic_id: id, partition: *index };
        records.push(Record::PartitionChange { partition, state: in_next_epoch(state, PROMOTED_EPOCH_MIN) });
    }
    records.push(topic_record(
        id,
        MirrorTopic { phase, is_paused: false, cuts: Vec::new(), ..(**copy).clone() },
    ));
}
