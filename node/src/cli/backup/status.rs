//! `highwater backup status`: compares the newest backup with the ends of the logs.

use super::{reclaim, send_command, unreadable};
use crate::cli::restore::{format_lost_ranges, now};
use clap::Args;
use highwater_command_support::Output;
use highwater_command_support::connect::ConnectArgs;
use highwater_command_support::output::{align_right, count, note, table, text};
use highwater_command_support::waiting::format_name_list;
use highwater_core::sorted::SortedMap;
use highwater_core::time::Timestamp;
use highwater_input::datetime;
use highwater_input::datetime::parse_positive_duration;
use highwater_operations::CliError;
use highwater_operations::client::Client;
use highwater_operations::groups::lag::duration;
use highwater_operations::offsets::{self, EARLIEST, PartitionName};
use highwater_operations::tiers;
use highwater_tier::control::{
    BackupControlReply, BackupControlRequest, BackupOverview, LostOffsetRange, TopicBackupStatus,
};
use highwater_tier::placement::DELETIONS_WITHHELD_MESSAGE;
use serde::Serialize;
use std::ops::Range;
use std::time::Duration;

/// How long an upload that has just become due may take.
const UPLOAD_GRACE: Duration = Duration::from_secs(3);

/// The timeout of a query for the leaders' offsets. After the first one, the command queries each topic separately.
const LIST_OFFSETS_TIMEOUT: Duration = Duration::from_secs(5);

/// Flags of `highwater backup status`.
#[derive(Debug, Args)]
pub(in crate::cli) struct StatusArgs {
    /// Show only these topics
    #[arg(value_name = "TOPIC")]
    topics: Vec<String>,
    /// Fail if restoring from the backup now would lose more than N records
    #[arg(long, value_name = "N")]
    max_records: Option<u64>,
    /// Fail if any partition has had no upload for this long, such as 20m. Partitions whose records are all backed up
    /// always pass this check
    #[arg(long, value_name = "TIME", value_parser = parse_positive_duration)]
    max_age: Option<Duration>,
    #[command(flatten)]
    connect: ConnectArgs,
}

/// The offset range of each partition that has a leader.
pub(super) type OffsetRanges = SortedMap<PartitionName, Range<i64>>;

#[derive(Serialize)]
pub(super) struct Report {
    url: String,
    backups: usize,
    oldest_timestamp: Option<i64>,
    newest_timestamp: Option<i64>,
    newest_age_ms: Option<i64>,
    /// For how long the metadata have had changes that no backup has.
    metadata_behind_ms: u64,
    fault: Option<String>,
    /// Whether garbage collection waits for `highwater backup reclaim`.
    #[serde(rename = "deletions_withheld")]
    are_deletions_withheld: bool,
    /// The time since the controller checked that the store has the backup's objects.
    #[serde(skip_serializing_if = "Option::is_none")]
    audit_age_ms: Option<i64>,
    /// The objects that the store is known to have lost.
    missing_objects: Vec<String>,
    /// The offsets that the store is known to mark as lost.
    pub(super) lost_before_backup: Vec<LostOffsetRange>,
    pub(super) topics: Vec<TopicRow>,
}

#[derive(Serialize)]
pub(super) struct TopicRow {
    pub(super) topic: String,
    pub(super) is_uploaded: bool,
    /// The offsets that a restore would lack. Unknown while a partition has no leader, or has lost an object.
    pub(super) unsaved_records: Option<u64>,
    /// The longest time since the last upload of a partition with unsaved records. Unknown if such a partition was
    /// never uploaded.
    unsaved_for_ms: Option<i64>,
    /// Whether the next backup will omit records of the newest one, as happens after backups are turned off.
    #[serde(skip)]
    is_leaving_backup: bool,
    /// Whether any record was uploaded. Otherwise, `unsaved_for_ms` counts from the start of the uploads.
    #[serde(skip)]
    has_uploads: bool,
}

pub(super) fn run(args: &StatusArgs, output: Output) -> Result<(), CliError> {
    args.connect.run(|client| async move {
        let status = status_with_faults(&client, &args.topics).await?;
        let logs = logs(&client, &status).await;
        let mut report = Report::of(&status, &logs);
        if args.max_age.is_some_and(|limit| !report.older_than(limit).is_empty()) {
            // The first record after an idle period is uploaded at once, so the last upload's age overstates its wait.
            tokio::time::sleep(UPLOAD_GRACE).await;
            report = Report::of(&status_with_faults(&client, &args.topics).await?, &logs);
            report.topics.retain(|row| status.topics.iter().any(|known| known.name == row.topic));
        }
        output.print(&report, Report::text)?;
        if report.are_deletions_withheld {
            note(DELETIONS_WITHHELD_MESSAGE);
        }
        report.check(args)
    })
}

/// Fetches the backup status of the topics in `names`, or of all topics if `names` is empty.
pub(in crate::cli) async fn status(client: &Client, names: &[String]) -> Result<BackupOverview, CliError> {
    query_status(client, &BackupControlRequest::Status, names).await
}

async fn query_status(
    client: &Client,
    request: &BackupControlRequest,
    names: &[String],
) -> Result<BackupOverview, CliError> {
    let BackupControlReply::Status(mut status) =
        send_command(client, request, "the backups cannot be listed").await?
    else {
        return Err(unreadable());
    };
    if let Some(name) = names.iter().find(|name| status.topics.iter().all(|topic| topic.name != **name)) {
        return Err(CliError::no_topic(name));
    }
    status.retain_topics(|topic| names.is_empty() || names.iter().any(|name| name == topic));
    Ok(status)
}

/// Like [`status`], but also searches the store for lost objects, and reports the faults of [`find_fault`].
pub(super) async fn status_with_faults(
    client: &Client,
    names: &[String],
) -> Result<BackupOverview, CliError> {
    let mut overview = query_status(client, &BackupControlRequest::AuditedStatus, names).await?;
    find_fault(client, &mut overview).await;
    Ok(overview)
}

/// Adds a fault that the controller does not know: a takeover of the store since its last check, or a broker that
/// cannot use the store.
pub(super) async fn find_fault(client: &Client, overview: &mut BackupOverview) {
    // The controller lists no backups if another cluster wrote the newest one.
    if overview.backups.is_empty() && overview.may_write && overview.fault.is_none() {
        overview.fault = reclaim::describe_takeover(client).await;
    }
    if overview.fault.is_none() {
        overview.fault = broker_fault(client).await;
    }
}

/// Returns the object store fault of the first broker that reports one. Skips brokers that do not respond.
pub(super) async fn broker_fault(client: &Client) -> Option<String> {
    let brokers = Vec::from_iter(client.brokers().keys().map(|id| id.0));
    let activities = tiers::activities(client, &brokers).await;
    let (id, activity) = activities.iter().find(|(_, activity)| !activity.store_trouble.is_empty())?;
    Some(format!("broker {id} reports: {}", activity.store_trouble))
}

fn partition_names(topic: &TopicBackupStatus) -> impl Iterator<Item = PartitionName> {
    topic.backup_ends.iter().zip(0..).map(|(_, index)| PartitionName::new(&topic.name, index))
}

/// Fetches the offset ranges from the leaders. An unresponsive leader leaves only its own topics unknown.
pub(in crate::cli) async fn logs(client: &Client, status: &BackupOverview) -> OffsetRanges {
    let query =
        async |topics| tokio::time::timeout(LIST_OFFSETS_TIMEOUT, logs_of(client, topics)).await.ok()?.ok();
    if let Some(logs) = query(&status.topics[..]).await {
        return logs;
    }
    let mut found = Vec::new();
    for topic in status.topics.chunks(1) {
        found.extend(query(topic).await.into_iter().flatten());
    }
    found.into_iter().collect()
}

async fn logs_of(client: &Client, topics: &[TopicBackupStatus]) -> Result<OffsetRanges, CliError> {
    let all = Vec::from_iter(topics.iter().flat_map(partition_names));
    let ends = offsets::ends(client, &all.iter().collect()).await?;
    let ends = SortedMap::from_iter(ends.into_iter().filter_map(|(partition, end)| Some((partition, end?))));
    let starts = offsets::list(client, &Vec::from_iter(ends.keys().cloned()), EARLIEST).await?;
    let range = |(partition, end): (PartitionName, i64)| {
        let start = *starts.get(&partition)?;
        Some((partition, start..end))
    };
    Ok(ends.into_iter().filter_map(range).collect())
}

impl TopicRow {
    fn of(topic: &TopicBackupStatus, status: &BackupOverview, logs: &OffsetRanges, now: Timestamp) -> Self {
        let (mut records, mut waited) = (Some(0), Some(0));
        let mut is_leaving_backup = false;
        for ((partition, saved), uploaded) in
            partition_names(topic).zip(&topic.backup_ends).zip(&topic.uploaded_ends)
        {
            let is_intact = || status.missing.iter().all(|it| it.partition != partition.to_string());
            let Some(log) = logs.get(&partition).filter(|_| is_intact()) else {
                (records, waited) = (None, None);
                break;
            };
            let saved_end = saved.map_or(log.start, |(end, _)| end.0.max(log.start));
            is_leaving_backup |= saved_end > log.start && uploaded.is_none_or(|(end, _)| end.0 < saved_end);
            let unsaved = u64::try_from(log.end - saved_end).unwrap_or(0);
            if unsaved > 0 {
                records = records.map(|sum| sum + unsaved);
                let since_upload = uploaded.filter(|(_, at)| at.0 >= 0).map(|(_, at)| now.ms_since(at));
                waited = waited.zip(since_upload).map(|(longest, this)| this.max(longest));
            }
        }
        Self {
            topic: topic.name.clone(),
            is_uploaded: topic.is_upload_enabled,
            unsaved_records: records,
            unsaved_for_ms: waited,
            is_leaving_backup,
            has_uploads: topic.uploaded_ends.iter().flatten().any(|(end, _)| end.0 > 0),
        }
    }
}

fn span(ms: Option<i64>) -> String {
    let time = ms.map(|ms| Duration::from_millis(u64::try_from(ms).unwrap_or(0)));
    time.map_or("unknown".to_owned(), |time| duration(Some(time.as_secs_f64())))
}

impl Report {
    pub(super) fn of(status: &BackupOverview, logs: &OffsetRanges) -> Self {
        let (now, newest) = (now(), status.backups.last());
        Self {
            url: status.url.clone(),
            backups: status.backups.len(),
            oldest_timestamp: status.backups.first().map(|name| name.time.0),
            newest_timestamp: newest.map(|name| name.time.0),
            newest_age_ms: newest.map(|name| now.ms_since(name.time).max(0)),
            metadata_behind_ms: status.lag_ms,
            fault: status.fault.clone(),
            are_deletions_withheld: status.are_deletions_withheld,
            audit_age_ms: status.audit_age_ms.and_then(|ms| i64::try_from(ms).ok()),
            missing_objects: status.missing.iter().map(|it| it.object.clone()).collect(),
            lost_before_backup: status.lost_ranges.clone(),
            topics: status.topics.iter().map(|topic| TopicRow::of(topic, status, logs, now)).collect(),
        }
    }

    pub(super) fn text(&self) -> String {
        let head = match self.oldest_timestamp.zip(self.newest_timestamp) {
            Some((oldest, newest)) => format!(
                "{} has {} of this cluster, from {} to {}. The newest is {} old.",
                self.url,
                count(self.backups as u64, "backup", "backups"),
                datetime::format(Timestamp(oldest)),
                datetime::format(Timestamp(newest)),
                span(self.newest_age_ms)
            ),
            None if self.fault.is_some() => format!(
                "{0} has no current backup of this cluster. `highwater backup list {0}` shows any earlier ones, and \
                 those of other clusters.",
                self.url
            ),
            None => format!("{} has no backup of this cluster.", self.url),
        };
        let mut rows = table(["TOPIC", "UPLOADED", "A RESTORE WOULD LOSE", "LAST UPLOAD"]);
        for row in &self.topics {
            let lost = row.unsaved_records.map_or("unknown".to_owned(), |n| count(n, "record", "records"));
            let waited = match (row.unsaved_records, row.unsaved_for_ms) {
                (Some(0), _) => "current".to_owned(),
                (Some(_), None) => "never".to_owned(),
                (Some(_), _) if !row.has_uploads => "never".to_owned(),
                (None, _) => "unknown".to_owned(),
                (_, waited) => format!("{} ago", span(waited)),
            };
            let uploaded = if row.is_uploaded { "yes" } else { "no" };
            rows.add_row([row.topic.clone(), uploaded.to_owned(), lost, waited]);
        }
        align_right(&mut rows, &[2, 3]);
        let audit = self
            .audit_age_ms
            .map(|ms| format!("\nThe store was checked for lost objects {} ago.", span(Some(ms))));
        let audit = audit.unwrap_or_default();
        format!("{head}{audit}\n\n{}{}", text(&rows), format_lost_ranges(&self.lost_before_backup))
    }

    /// Fails if some topics have records, and are not uploaded at all.
    pub(super) fn check_all_are_uploaded(&self) -> Result<(), CliError> {
        let stays_complete = |row: &TopicRow| row.unsaved_records == Some(0) && !row.is_leaving_backup;
        let left_out = self.topics.iter().filter(|row| !row.is_uploaded && !stays_complete(row));
        let left_out = Vec::from_iter(left_out.map(|row| row.topic.clone()));
        if left_out.is_empty() {
            return Ok(());
        }
        Err(CliError::new(format!(
            "these topics are not uploaded: {}\n  \
             if backups are off, `highwater config set highwater.tiering.backup=true` turns them on\n  \
             if a topic is paused, `highwater topic alter TOPIC -c remote.log.copy.disable=false` resumes its uploads\n  \
             to ignore these topics, name only those that matter",
            format_name_list(&left_out)
        )))
    }

    /// Names the topics, and the metadata, whose unsaved changes are older than `limit` or of unknown age.
    fn older_than(&self, limit: Duration) -> Vec<String> {
        let exceeds = |ms: u64| Duration::from_millis(ms) > limit;
        let late =
            self.topics.iter().filter(|row| row.unsaved_for_ms.is_none_or(|ms| exceeds(ms.unsigned_abs())));
        let mut late = Vec::from_iter(late.map(|row| row.topic.clone()));
        if exceeds(self.metadata_behind_ms) {
            late.push("the metadata".to_owned());
        }
        late
    }

    /// Fails if the controller or a broker cannot use the store normally.
    pub(super) fn check_store(&self) -> Result<(), CliError> {
        match &self.fault {
            Some(fault) => Err(CliError::new(format!("the object store has a fault: {fault}"))),
            None => Ok(()),
        }
    }

    /// Fails if the backup is unhealthy, cannot be compared with a log, or exceeds a limit in `args`.
    fn check(&self, args: &StatusArgs) -> Result<(), CliError> {
        self.check_store()?;
        let fail = |reason: String| {
            Err(CliError::new(format!("{reason}\n  `highwater backup now` backs up at once")))
        };
        if self.backups == 0 {
            return fail("there is no backup".to_owned());
        }
        if let Some(first) = self.missing_objects.first() {
            let objects = count(self.missing_objects.len() as u64, "object", "objects");
            return Err(CliError::new(format!(
                "the store has lost {objects}, such as {first}\n  \
                 `highwater backup now` uploads the records again if a disk has them; otherwise, as after a restore \
                 with --skip-damaged, it shows how to give them up"
            )));
        }
        self.check_all_are_uploaded()?;
        let unknown = self.topics.iter().filter(|row| row.unsaved_records.is_none());
        let unknown = Vec::from_iter(unknown.map(|row| row.topic.clone()));
        if !unknown.is_empty() {
            return Err(CliError::new(format!(
                "a restore would lose an unknown number of records, because a partition has no leader that responds: {}\n  \
                 `highwater topic describe TOPIC` shows the leaders",
                format_name_list(&unknown)
            )));
        }
        let lost: u64 = self.topics.iter().filter_map(|row| row.unsaved_records).sum();
        if let Some(limit) = args.max_records.filter(|limit| lost > *limit) {
            let lost = count(lost, "record", "records");
            return fail(format!("a restore would lose {lost}, and --max-records is {limit}"));
        }
        let late = args.max_age.map(|limit| self.older_than(limit)).unwrap_or_default();
        if late.is_empty() {
            return Ok(());
        }
        fail(format!("the backup is older than --max-age for {}", format_name_list(&late)))
    }
}
