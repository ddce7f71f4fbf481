//! Reports the position in the history that a restore brings back: its branch, and where each log is cut.

use highwater_command_support::output::{align_right, table, text};
use highwater_command_support::waiting::format_name_list;
use highwater_core::coordinator::internal_topics::{OFFSETS_TOPIC, SCHEMAS_TOPIC};
use highwater_core::ids::ProducerId;
use highwater_core::metadata::{MetadataImage, is_internal};
use highwater_core::sorted::SortedMap;
use highwater_core::time::Timestamp;
use highwater_input::datetime;
use highwater_tier::restore::command::Selection;
use highwater_tier::restore::{CutReason, PartitionCut, PartitionEnd, RestorePlan};
use serde::Serialize;
use std::fmt::Write;

/// The fields that describe the restored position in the JSON of `highwater restore`.
#[derive(Serialize)]
pub(super) struct Position {
    pub(super) branch: u32,
    /// The time up to which the logs are extended. Null if a backup is restored as it is.
    at_timestamp: Option<i64>,
    cuts: Vec<CutRow>,
    aborted_transactions: Vec<AbortedRow>,
}

#[derive(Serialize)]
struct CutRow {
    topic: String,
    partition: i32,
    is_internal: bool,
    backup_end_offset: i64,
    end_offset: i64,
    /// `later_record`, `end_of_store`, `damaged_object` or `discontinuity`.
    reason: &'static str,
    uses_producer_clocks: bool,
    was_compacted: bool,
    omits_earlier_records: bool,
    /// The first and last offset of each range that was deleted before its upload.
    deleted_offsets: Vec<[i64; 2]>,
    /// The offset before which the next backup lacks the restored records. Null if it lacks none.
    later_start_offset: Option<i64>,
}

impl CutRow {
    /// Names the clock on which the cut depends. A log that no record has stopped may depend on none.
    fn clock(&self) -> &'static str {
        match self.reason {
            _ if self.uses_producer_clocks => "producers",
            "later_record" => "brokers",
            _ => "-",
        }
    }
}

#[derive(Serialize)]
struct AbortedRow {
    transactional_id: Option<String>,
    producer_id: i64,
    /// The partitions in which the transaction is aborted, as `topic-partition`.
    partitions: Vec<String>,
}

impl Position {
    pub(super) fn new(selection: &Selection, plan: &RestorePlan) -> Self {
        let mut cuts = Vec::new();
        let mut aborted: SortedMap<ProducerId, Vec<String>> = SortedMap::new();
        for end in &plan.partitions {
            let Some(cut) = &end.cut else { continue };
            for producer_id in &cut.aborted {
                aborted.entry(*producer_id).or_default().push(partition_name(end));
            }
            cuts.push(CutRow {
                topic: end.topic.clone(),
                partition: end.partition.partition.0,
                is_internal: end.is_internal,
                backup_end_offset: cut.backup_end.0,
                end_offset: end.saved.map_or(0, |pointer| pointer.end.0),
                reason: match cut.reason {
                    CutReason::LaterRecord => "later_record",
                    CutReason::EndOfStore => "end_of_store",
                    CutReason::Discontinuity => "discontinuity",
                    CutReason::DamagedObject => "damaged_object",
                },
                // Brokers stamp the records of internal topics.
                uses_producer_clocks: cut.uses_producer_clocks && !end.is_internal,
                was_compacted: cut.was_compacted,
                omits_earlier_records: cut.omits_earlier_records,
                deleted_offsets: cut.deleted_offsets.iter().map(|gap| [gap.start.0, gap.end.0 - 1]).collect(),
                later_start_offset: cut.later_start.map(|start| start.0),
            });
        }
        let aborted = aborted.into_iter().map(|(producer_id, partitions)| AbortedRow {
            transactional_id: plan.transactional_ids.get(&producer_id).cloned(),
            producer_id: producer_id.0,
            partitions,
        });
        Self {
            branch: selection.branch,
            at_timestamp: selection.point.as_ref().map(|point| point.at.0),
            cuts,
            aborted_transactions: aborted.collect(),
        }
    }

    /// Formats the cuts and the aborted transactions. Returns an empty string if a backup is restored as it is.
    pub(super) fn text(&self) -> String {
        let Some(at) = self.at_timestamp else { return String::new() };
        let mut cuts = table(["LOG", "END IN BACKUP", "CUT AT", "STOPPED BY", "CLOCK"]);
        for cut in self.cuts.iter().filter(|cut| !cut.is_internal) {
            cuts.add_row([
                format!("{}-{}", cut.topic, cut.partition),
                cut.backup_end_offset.to_string(),
                cut.end_offset.to_string(),
                cut.reason.replace('_', " "),
                cut.clock().to_owned(),
            ]);
        }
        align_right(&mut cuts, &[1, 2]);
        let mut out = format!(
            "\nLater uploads extend the logs up to {}:\n{}",
            datetime::format(Timestamp(at)),
            text(&cuts)
        );
        if !self.aborted_transactions.is_empty() {
            let mut rows = table(["TRANSACTIONAL ID", "PRODUCER", "ABORTED IN"]);
            for AbortedRow { transactional_id, producer_id, partitions } in &self.aborted_transactions {
                let id = transactional_id.as_deref().unwrap_or("unknown");
                rows.add_row([id.to_owned(), producer_id.to_string(), format_name_list(partitions)]);
            }
            let _ = write!(
                out,
                "\nThese transactions are incomplete at the cut, and are aborted:\n{}",
                text(&rows)
            );
        }
        out
    }
}

fn partition_name(end: &PartitionEnd) -> String {
    format!("{}-{}", end.topic, end.partition.partition)
}

/// Returns the notes on the precision of the cuts, and on the moments that the other restored data are from.
pub(super) fn notes_on_time(selection: &Selection, plan: &RestorePlan) -> Vec<String> {
    let Some(point) = &selection.point else { return Vec::new() };
    let mut notes = Vec::new();
    let cuts = || plan.partitions.iter().filter_map(|end| Some((end, end.cut.as_ref()?)));
    if !selection.is_end_of_store && cuts().any(|(end, cut)| cut.uses_producer_clocks && !end.is_internal) {
        notes.push(
            "Cuts by the producers' clocks trust the records' timestamps: a fast clock ends a log too early, and a slow one or \
             replayed records let later writes in.".to_owned(),
        );
    }
    if cuts().any(|(end, cut)| cut.reason == CutReason::EndOfStore && !end.is_internal) {
        notes.push(
            "A log that stops at the end of the store lacks any records that were not uploaded. On a cluster that still has them, \
             `highwater backup now` uploads them.".to_owned(),
        );
    }
    if !selection.is_end_of_store && point.at > super::now() {
        notes.push("Warning: the time is in the future. A time without an offset is in UTC.".to_owned());
    }
    notes.extend(warnings_on_cuts(plan));
    notes.extend(warnings_on_deletions(plan));
    let is_cluster = plan.restoration.generation.is_some();
    if is_cluster && let Some(next) = &point.next {
        notes.extend(warning_on_topics(plan, next));
        notes.extend(notes_on_namesakes(plan, &selection.selected.backup.image));
    }
    notes.extend(warning_on_successor(selection, plan));
    notes.extend(warning_on_partitions(selection, plan));
    let mut moments = describe_settings_origin(selection);
    for (topic, label) in [(OFFSETS_TOPIC, "Group offsets"), (SCHEMAS_TOPIC, "Schemas")] {
        let times = cuts().filter(|(end, _)| end.topic == topic).filter_map(|(end, cut)| match cut.reason {
            CutReason::LaterRecord => Some(point.at),
            _ => end.saved.filter(|pointer| pointer.has_records()).map(|pointer| pointer.uploaded_at),
        });
        if let Some(oldest) = times.min() {
            let qualifier = if oldest < point.at { " or later, as last uploaded" } else { "" };
            let _ = write!(moments, " {label} are from {}{qualifier}.", datetime::format(oldest));
        }
    }
    notes.push(moments);
    notes
}

fn describe_settings_origin(selection: &Selection) -> String {
    let backup = &selection.selected.backup;
    let time = datetime::format(backup.name.time);
    match selection.topic_id {
        None => format!("Settings and ACLs are from {time}."),
        Some(id) if backup.image.topic_by_id(id).is_some() => {
            format!("The topic's settings are from {time}.")
        }
        Some(_) => "The topic's settings are from its first backup, which follows that time.".to_owned(),
    }
}

fn warnings_on_cuts(plan: &RestorePlan) -> Vec<String> {
    let warn = |is_affected: fn(&PartitionCut) -> bool, warning: &str| {
        let affected = plan.partitions.iter().filter(|end| end.cut.as_ref().is_some_and(is_affected));
        let names = Vec::from_iter(affected.map(partition_name));
        (!names.is_empty()).then(|| format!("Warning: in {}, {warning}.", format_name_list(&names)))
    };
    let warnings = [
        warn(
            |cut| cut.was_compacted,
            "compaction removed records before their upload, so keys may be missing or have older values",
        ),
        warn(
            |cut| cut.reason == CutReason::Discontinuity,
            "the log was truncated between two uploads, so later records are not restored",
        ),
        warn(
            |cut| cut.omits_earlier_records,
            "records stamped before that time follow the cut and are not restored; a later --at includes them, \
             but also the records stamped in between",
        ),
    ];
    warnings.into_iter().flatten().collect()
}

/// Names the deleted records that the store never had, and those that are restored although they may have been deleted.
fn warnings_on_deletions(plan: &RestorePlan) -> Vec<String> {
    let mut gaps = Vec::new();
    let mut trims = Vec::new();
    for end in &plan.partitions {
        let Some(cut) = &end.cut else { continue };
        for gap in &cut.deleted_offsets {
            gaps.push(format!("{} (offsets {} to {})", partition_name(end), gap.start, gap.end.plus(-1)));
        }
        if !end.is_internal
            && let Some(start) = cut.later_start
        {
            trims.push(format!("{}:{} before offset {start}", end.topic, end.partition.partition));
        }
    }
    let mut warnings = Vec::new();
    if !gaps.is_empty() {
        warnings.push(format!(
            "Warning: a trim or retention deleted these records before their upload, so they are not restored: {}.",
            format_name_list(&gaps)
        ));
    }
    if !trims.is_empty() {
        warnings.push(format!(
            "Warning: these records are restored, but a trim or retention deleted them before the next backup, perhaps \
             before that time: {}. `highwater topic trim TOPIC:N --before-offset OFFSET --execute` deletes them again.",
            format_name_list(&trims)
        ));
    }
    warnings
}

/// Names the topics in which the restored cluster differs from the `next` backup. No object records when exactly a topic
/// was created or deleted.
fn warning_on_topics(plan: &RestorePlan, next: &MetadataImage) -> Option<String> {
    let restored = SortedMap::from_iter(plan.restoration.topics.iter().map(|topic| (topic.id, &topic.name)));
    let deleted = restored.iter().filter(|(id, name)| next.topic_by_id(**id).is_none() && !is_internal(name));
    let created = next.topics().filter(|topic| !topic.is_internal() && !restored.contains_key(&topic.id));
    let mut changes = Vec::from_iter(deleted.map(|(_, name)| format!("{name} (deleted, but restored)")));
    changes.extend(created.map(|topic| format!("{} (created, but not restored)", topic.name)));
    (!changes.is_empty()).then(|| {
        format!(
            "Warning: these topics changed before the next backup, perhaps before that time: {}.",
            format_name_list(&changes)
        )
    })
}

/// Names the topics that have more partitions in the next backup. No object records when those were added.
fn warning_on_partitions(selection: &Selection, plan: &RestorePlan) -> Option<String> {
    let next = selection.point.as_ref()?.next.as_ref()?;
    let grown = Vec::from_iter(plan.restoration.topics.iter().filter_map(|topic| {
        let restored = topic.partitions.len();
        let later = next.topic_by_id(selection.topic_id.unwrap_or(topic.id))?.partitions.len();
        (restored < later).then(|| format!("{} ({restored} of {later})", topic.name))
    }));
    (!grown.is_empty()).then(|| {
        format!(
            "Warning: these topics come back without partitions that may have been added before that time, but had no \
             records yet: {}. `highwater topic alter TOPIC --partitions N` adds them.",
            grown.join(", ")
        )
    })
}

/// Warns if the name of a restored topic's original belongs to another topic in the next backup.
fn warning_on_successor(selection: &Selection, plan: &RestorePlan) -> Option<String> {
    let name = &plan.restoration.protection.topic.as_ref()?.name;
    let id = selection.point.as_ref()?.next.as_ref()?.topic(name)?.id;
    (Some(id) != selection.topic_id && !plan.is_cut_everywhere()).then(|| {
        format!(
            "Warning: another topic took the name {name} before the next backup, perhaps before that time. \
             `--topic-id {id}` without --at restores that topic."
        )
    })
}

/// Names the topics of the `saved` backup that the restore replaces with newer topics of the same name.
fn notes_on_namesakes(plan: &RestorePlan, saved: &MetadataImage) -> Vec<String> {
    let topics = plan.restoration.topics.iter().filter(|topic| !is_internal(&topic.name));
    let replaced = topics.filter_map(|topic| saved.topic(&topic.name).filter(|old| old.id != topic.id));
    Vec::from_iter(replaced.map(|old| {
        format!(
            "The topic {0} was deleted and created again before that time. `--topic {0} --topic-id {1} --as NEW` \
             restores the deleted one.",
            old.name, old.id
        )
    }))
}

/// Returns the note on the branches that a cluster restore leaves behind in its store, if there are any.
pub(super) fn note_on_branches(
    selection: &Selection,
    plan: &RestorePlan,
    delete_delay_ms: Option<u64>,
) -> Option<String> {
    let generation = plan.restoration.generation?;
    let effect = if selection.starts_branch(plan) {
        format!(
            "starts branch {generation}, and `--branch {}` still restores what it leaves out",
            selection.branch
        )
    } else if selection.other_branches.is_empty() {
        return None;
    } else {
        format!("continues branch {}", selection.branch)
    };
    let value = delete_delay_ms.map(|delay| format!(", which is {delay} ms")).unwrap_or_default();
    Some(format!(
        "This restore {effect}. The other branches are deleted after highwater.tiering.delete.delay.ms{value}."
    ))
}
