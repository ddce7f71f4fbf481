//! The report of a restore: where each partition ends, and which data are or may be lost.

use super::now;
use super::omissions::notes_on_omissions;
use super::position::{Position, notes_on_time};
use super::settings::notes_on_settings;
use highwater_command_support::Output;
use highwater_command_support::output::{align_right, bytes, count, table, text};
use highwater_command_support::waiting::format_name_list;
use highwater_core::coordinator::internal_topics::SCHEMAS_TOPIC_ID;
use highwater_core::metadata::Record;
use highwater_core::security::SecurityRecord;
use highwater_core::sorted::{SortedMap, SortedSet};
use highwater_core::time::Timestamp;
use highwater_input::datetime;
use highwater_operations::CliError;
use highwater_operations::groups::lag::duration;
use highwater_tier::control::LostOffsetRange;
use highwater_tier::restore::command::{RestoreStore, Selection};
use highwater_tier::restore::{CutReason, PartitionEnd, RestorePlan};
use serde::Serialize;
use std::fmt::Write;
use std::sync::atomic::Ordering::Relaxed;

/// How many lowered offsets and torn transactions the text shows. JSON has all.
const ROWS_MAX: usize = 50;

/// What the command has done.
#[derive(Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Outcome {
    Rehearsed,
    Restored,
    /// An earlier run has completed the restore.
    RestoredBefore,
}

#[derive(Serialize)]
pub(super) struct Report {
    outcome: Outcome,
    url: String,
    /// The name of the backup's object.
    backup: String,
    backup_timestamp: i64,
    backup_age_ms: i64,
    /// The cluster that wrote the backup.
    cluster_id: String,
    objects_read: u64,
    bytes_read: u64,
    topics: usize,
    users: usize,
    acls: usize,
    partitions: Vec<PartitionRow>,
    lowered_offsets: Vec<LoweredRow>,
    torn_transactions: Vec<TornRow>,
    damage: Vec<DamageRow>,
    lost_before_backup: Vec<LostOffsetRange>,
    unreadable_backups: Vec<String>,
    #[serde(flatten)]
    position: Position,
    notes: Vec<String>,
}

#[derive(Serialize)]
struct PartitionRow {
    topic: String,
    partition: i32,
    is_internal: bool,
    /// `tiered`, `downloaded` or `empty`.
    comes_back: &'static str,
    start_offset: i64,
    /// The offset after the last saved record. Transaction markers that the restore adds may follow.
    end_offset: i64,
    bytes: u64,
    /// The time since the last upload.
    upload_age_ms: Option<i64>,
    /// The age of the largest record timestamp.
    newest_record_age_ms: Option<i64>,
}

#[derive(Serialize)]
struct LoweredRow {
    group: String,
    topic: String,
    partition: i32,
    from: i64,
    to: i64,
}

#[derive(Serialize)]
struct TornRow {
    transactional_id: Option<String>,
    producer_id: i64,
    transactions: u64,
    since_timestamp: Option<i64>,
    /// The partitions that may lack records, as `topic-partition`.
    partitions: Vec<String>,
}

#[derive(Serialize)]
struct DamageRow {
    topic: String,
    partition: i32,
    first_offset: i64,
    last_offset: i64,
    object: String,
    why: String,
}

/// Formats a paragraph that lists `ranges`, preceded by an empty line. Returns an empty string if there are none.
pub(in crate::cli) fn format_lost_ranges(ranges: &[LostOffsetRange]) -> String {
    let mut out = String::new();
    if !ranges.is_empty() {
        out.push_str("\nThe backup lacks these records, because the cluster had already lost them:\n");
    }
    for range in ranges {
        let _ = writeln!(out, "{range}");
    }
    out
}

/// Reports that an earlier run has completed the restore.
pub(super) fn print_done_before(output: Output, source: &RestoreStore, what: &str) -> Result<(), CliError> {
    let document =
        serde_json::json!({ "outcome": Outcome::RestoredBefore, "url": source.url, "notes": [what] });
    output.print(&document, |_| format!("{what} Nothing is changed."))
}

/// Returns the note for a restore with `--read-only`.
pub(super) fn note_on_copy(source: &RestoreStore, home_url: &str) -> String {
    format!(
        "The records are copied to {}, and {} is unchanged. What its owner deletes there does not affect this cluster.",
        home_url, source.url
    )
}

impl PartitionRow {
    fn of(end: &PartitionEnd, now: Timestamp) -> Self {
        let age = |time: Timestamp| (time.0 >= 0).then(|| now.ms_since(time).max(0));
        let restored = end.restored.filter(|pointer| pointer.has_records());
        let end_offset = end.saved.map_or(0, |pointer| pointer.end.0);
        Self {
            topic: end.topic.clone(),
            partition: end.partition.partition.0,
            is_internal: end.is_internal,
            comes_back: match restored {
                Some(pointer) if pointer.is_tiered() => "tiered",
                Some(_) => "downloaded",
                None => "empty",
            },
            start_offset: restored.map_or(end_offset, |pointer| pointer.start.0),
            end_offset,
            bytes: restored.map_or(0, |pointer| pointer.bytes),
            upload_age_ms: restored.and_then(|pointer| age(pointer.uploaded_at)),
            newest_record_age_ms: restored.and_then(|pointer| age(pointer.max_timestamp)),
        }
    }
}

impl Report {
    /// Builds the report. `notes` holds the notes that cannot be derived from the plan.
    pub(super) fn of(
        source: &RestoreStore,
        selection: &Selection,
        plan: &RestorePlan,
        outcome: Outcome,
        notes: Vec<String>,
    ) -> Self {
        let now = now();
        let mut users = SortedSet::new();
        let mut acls = 0;
        for record in &plan.restoration.records {
            match record {
                Record::Security(SecurityRecord::Credential(user, ..)) => drop(users.insert(user)),
                Record::Security(SecurityRecord::Acl(..)) => acls += 1,
                _ => {}
            }
        }
        let lowered = plan.lowered.iter().map(|lowered| LoweredRow {
            group: lowered.group_id.clone(),
            topic: lowered.topic.clone(),
            partition: lowered.partition.0,
            from: lowered.from.0,
            to: lowered.to.0,
        });
        let torn = plan.torn.iter().map(|torn| TornRow {
            transactional_id: torn.transactional_id.clone(),
            producer_id: torn.producer_id.0,
            transactions: torn.transactions,
            since_timestamp: torn.since.map(|since| since.0),
            partitions: torn.partitions.iter().map(|(topic, index)| format!("{topic}-{index}")).collect(),
        });
        let damage = plan.damage.iter().map(|damage| DamageRow {
            topic: damage.topic.clone(),
            partition: damage.partition.0,
            first_offset: damage.offsets.start.0,
            last_offset: damage.offsets.end.0 - 1,
            object: damage.object.to_string(),
            why: damage.reason.clone(),
        });
        let chosen = &selection.selected;
        let name = chosen.backup.name;
        Self {
            outcome,
            url: source.url.clone(),
            backup: name.to_string(),
            backup_timestamp: name.time.0,
            backup_age_ms: now.ms_since(name.time).max(0),
            cluster_id: chosen.backup.image.cluster_id().unwrap_or_default().to_owned(),
            objects_read: source.progress.objects.load(Relaxed),
            bytes_read: source.progress.bytes.load(Relaxed),
            topics: plan.restoration.topics.len(),
            users: users.len(),
            acls,
            partitions: plan.partitions.iter().map(|end| PartitionRow::of(end, now)).collect(),
            lowered_offsets: lowered.collect(),
            torn_transactions: torn.collect(),
            damage: damage.collect(),
            lost_before_backup: plan.partitions.iter().flat_map(PartitionEnd::lost_ranges).collect(),
            unreadable_backups: chosen.unreadable.clone(),
            position: Position::new(selection, plan),
            notes: [
                notes_on_time(selection, plan),
                notes_on_settings(plan),
                notes_of(plan, outcome),
                notes,
                notes_on_omissions(selection, plan),
            ]
            .concat(),
        }
    }

    pub(super) fn text(&self) -> String {
        let mut out = format!(
            "Backup of the cluster {} from {}, {} old, on branch {}\n\n{}{}",
            self.cluster_id,
            datetime::format(Timestamp(self.backup_timestamp)),
            age(Some(self.backup_age_ms)),
            self.position.branch,
            self.partition_table(),
            self.position.text()
        );
        for (title, rows, table) in [
            (
                "Groups go back to the ends of these partitions",
                self.lowered_offsets.len(),
                self.lowered_table(),
            ),
            ("These transactions may be torn", self.torn_transactions.len(), self.torn_table()),
        ] {
            if rows > 0 {
                let _ = write!(out, "\n{title}:\n{table}");
            }
            if rows > ROWS_MAX {
                let _ = writeln!(out, "and {} more, which --json shows", rows - ROWS_MAX);
            }
        }
        if !self.damage.is_empty() {
            out.push_str("\nThese objects are damaged or missing:\n");
        }
        for DamageRow { topic, partition, first_offset, last_offset, object, why } in &self.damage {
            let _ = writeln!(
                out,
                "{topic}-{partition}, offsets {first_offset} to {last_offset}: {object}: {why}"
            );
        }
        out.push_str(&format_lost_ranges(&self.lost_before_backup));
        out.push('\n');
        for note in &self.notes {
            let _ = writeln!(out, "{note}");
        }
        out + &self.summary()
    }

    fn summary(&self) -> String {
        let mut parts = vec![count(self.topics as u64, "topic", "topics")];
        parts.extend((self.users > 0).then(|| count(self.users as u64, "user", "users")));
        parts.extend((self.acls > 0).then(|| count(self.acls as u64, "ACL", "ACLs")));
        let parts = parts.join(", ");
        if self.outcome != Outcome::Rehearsed {
            return format!("Restored: {parts}.");
        }
        let read = count(self.objects_read, "object", "objects");
        format!(
            "A restore would bring {parts}. {read} with {} passed the check. Nothing was changed.",
            bytes(self.bytes_read)
        )
    }

    /// Formats one row for each partition of a user topic. An internal topic, or one whose end offsets are all 0, gets
    /// a single row.
    fn partition_table(&self) -> String {
        let mut rows = table([
            "TOPIC",
            "PARTITION",
            "START",
            "END",
            "SIZE",
            "UPLOAD AGE",
            "NEWEST RECORD",
            "COMES BACK",
        ]);
        let written = self.partitions.iter().filter(|row| row.end_offset > 0);
        let written = SortedSet::from_iter(written.map(|row| &row.topic));
        let mut summed: SortedMap<&str, Vec<&PartitionRow>> = SortedMap::new();
        for row in &self.partitions {
            if row.is_internal || !written.contains(&row.topic) {
                summed.entry(&row.topic).or_default().push(row);
                continue;
            }
            rows.add_row([
                row.topic.clone(),
                row.partition.to_string(),
                row.start_offset.to_string(),
                row.end_offset.to_string(),
                bytes(row.bytes),
                age(row.upload_age_ms),
                age(row.newest_record_age_ms),
                row.comes_back.to_owned(),
            ]);
        }
        for (topic, partitions) in summed {
            let size = partitions.iter().map(|row| row.bytes).sum();
            rows.add_row([
                topic.to_owned(),
                "all".to_owned(),
                "-".to_owned(),
                "-".to_owned(),
                bytes(size),
                age(partitions.iter().filter_map(|row| row.upload_age_ms).min()),
                age(partitions.iter().filter_map(|row| row.newest_record_age_ms).min()),
                if size > 0 { "downloaded" } else { "empty" }.to_owned(),
            ]);
        }
        align_right(&mut rows, &[1, 2, 3, 4, 5, 6]);
        text(&rows)
    }

    fn lowered_table(&self) -> String {
        let mut rows = table(["GROUP", "TOPIC", "PARTITION", "FROM", "TO"]);
        for LoweredRow { group, topic, partition, from, to } in self.lowered_offsets.iter().take(ROWS_MAX) {
            rows.add_row([
                group.clone(),
                topic.clone(),
                partition.to_string(),
                from.to_string(),
                to.to_string(),
            ]);
        }
        align_right(&mut rows, &[2, 3, 4]);
        text(&rows)
    }

    fn torn_table(&self) -> String {
        let mut rows = table(["TRANSACTIONAL ID", "PRODUCER", "TRANSACTIONS", "SINCE", "MAY LACK RECORDS"]);
        for torn in self.torn_transactions.iter().take(ROWS_MAX) {
            rows.add_row([
                torn.transactional_id.as_deref().unwrap_or("unknown").to_owned(),
                torn.producer_id.to_string(),
                format!("{} or more", torn.transactions),
                torn.since_timestamp.map_or("unknown".to_owned(), |since| datetime::format(Timestamp(since))),
                format_name_list(&torn.partitions),
            ]);
        }
        align_right(&mut rows, &[1, 2]);
        text(&rows)
    }
}

fn age(ms: Option<i64>) -> String {
    duration(ms.map(|ms| ms as f64 / 1000.0))
}

/// Names the topics that come back without records, by cause.
fn notes_on_empty_topics(plan: &RestorePlan) -> Vec<String> {
    let mut notes = Vec::new();
    let saved = plan.partitions.iter().filter(|end| end.saved.is_some_and(|pointer| pointer.has_records()));
    let saved = SortedSet::from_iter(saved.map(|end| &end.topic));
    let empty = plan
        .restoration
        .topics
        .iter()
        .filter(|topic| !saved.contains(&topic.name) && topic.id != SCHEMAS_TOPIC_ID);
    let uploaded = plan.partitions.iter().filter(|end| end.saved.is_some_and(|pointer| pointer.end.0 > 0));
    let uploaded = SortedSet::from_iter(uploaded.map(|end| end.topic.clone()));
    let (trimmed, empty): (Vec<String>, Vec<String>) =
        empty.map(|topic| topic.name.clone()).partition(|name| uploaded.contains(name));
    let continued = plan
        .partitions
        .iter()
        .filter(|end| end.cut.as_ref().is_some_and(|cut| cut.reason == CutReason::LaterRecord));
    let continued = SortedSet::from_iter(continued.map(|end| end.topic.clone()));
    let (later, empty): (Vec<String>, Vec<String>) =
        empty.into_iter().partition(|name| continued.contains(name));
    if !later.is_empty() {
        notes.push(format!(
            "The first records of these topics are stamped after that time, so they come back EMPTY: {}. To restore the \
             records, choose a later time with --at.",
            format_name_list(&later)
        ));
    }
    if !trimmed.is_empty() {
        notes.push(format!(
            "The records of these topics were trimmed, have expired or were removed from the store, so they come back \
             EMPTY: {}. To restore the records, choose an earlier time with --at.",
            format_name_list(&trimmed)
        ));
    }
    if !empty.is_empty() {
        notes.push(format!(
            "The store has no records of these topics, so they come back EMPTY: {}. That is correct for a topic that was \
             never written to. The store gets a topic's records with \
             remote.storage.enable=true, or those of all topics with highwater.tiering.backup=true. If records were \
             trimmed or have expired, choose an earlier time with --at.",
            format_name_list(&empty)
        ));
    }
    notes
}

/// Returns the notes that supplement the tables.
fn notes_of(plan: &RestorePlan, outcome: Outcome) -> Vec<String> {
    let mut notes = notes_on_empty_topics(plan);
    if !plan.newly_tiered.is_empty() {
        notes.push(format!(
            "These topics come back with remote.storage.enable=true, and their records stay in the store (--download copies them \
             to the disks instead): {}. Use --download for a topic that you will later compact or stop tiering.",
            format_name_list(&plan.newly_tiered)
        ));
    }
    let is_tiered = |end: &PartitionEnd| end.restored.is_some_and(|it| it.is_tiered() && it.has_records());
    if matches!(outcome, Outcome::Restored) && plan.partitions.iter().any(is_tiered) {
        notes.push(
            "Records that stay in the store may have damage that only reading finds. `highwater restore URL --dry-run` reads all."
                .to_owned(),
        );
    }
    if plan.may_lack_latest_records && plan.uncopied.is_empty() {
        notes.push(
            "Warning: the original's latest records could not be uploaded, so the copy may lack them. `highwater backup now` names \
             the cause; afterwards, delete the copy and restore it again.".to_owned(),
        );
    }
    if !plan.subjects.is_empty() {
        notes.push(format!(
            "The registry has the topic's schemas, with their old ids: {}.",
            format_name_list(&plan.subjects)
        ));
    }
    if !plan.missing_schemas.is_empty() {
        notes.push(format!(
            "Warning: records use schemas that were permanently deleted before this backup, with the ids {}. An earlier --at may \
             restore them.",
            format_name_list(&Vec::from_iter(plan.missing_schemas.iter().map(i32::to_string)))
        ));
    }
    if plan.are_schema_ids_exhausted {
        notes.push(
            "Warning: earlier restores have used all ranges of schema ids, so new schemas may receive ids that the backup lacks. \
             Import the missing schemas with `highwater schema import` before clients register any.".to_owned(),
        );
    }
    if plan.had_transactions {
        notes.push(
            "Partitions end at different moments. A transaction that began after the last upload of __transaction_state can be torn \
             without being named here. Transactional ids are not restored."
                .to_owned(),
        );
    }
    notes
}
