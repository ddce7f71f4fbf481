//! Lists dead letters with their failure reason and redrive status, and redrives them if the user is authorized.
//! Corresponds to `highwater dlq show` and `highwater dlq redrive`.

use super::advice::for_redrive;
use super::cluster::Snapshot;
use super::live::View;
use super::records::{self, Paging, RecordQuery, preview};
use super::shared::{Subscription, next};
use super::viewer::Viewer;
use highwater_core::ids::PartitionIndex;
use highwater_core::security::{Operation, Resource};
use highwater_core::sorted::SortedMap;
use highwater_net_tcp::contain_task;
use highwater_operations::CliError;
use highwater_operations::dead_letters::history::RedriveHistory;
use highwater_operations::dead_letters::offset_set::OffsetSet;
use highwater_operations::dead_letters::reader::{DeadLetter, DeadLetterDetails};
use highwater_operations::dead_letters::redrive::Redrive;
use highwater_records::codec::DecodedRecord;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::sync::Arc;

/// Selects the dead letters of one group, or of all groups if the name is empty.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct GroupFilter {
    group: String,
}

/// The view of a topic's newest dead letters, or of those from a given position.
#[derive(Debug)]
pub(super) struct DeadLetterView {
    viewer: Arc<Viewer>,
    query: RecordQuery,
    group: String,
    cluster: Subscription<Snapshot>,
    /// The sum of the topic's end offsets, and the redriven offsets, at the last update.
    last_state: Option<(i64, SortedMap<PartitionIndex, OffsetSet>)>,
    /// The redrive history, which each update refreshes incrementally.
    history: Option<RedriveHistory>,
}

#[derive(Serialize)]
pub(super) struct DeadLetterList {
    /// `None` if the topic does not exist.
    topic_id: Option<String>,
    #[serde(rename = "letters")]
    dead_letters: Vec<DeadLetterRow>,
    #[serde(flatten)]
    paging: Paging,
}

#[derive(Serialize)]
struct DeadLetterRow {
    /// The record with its original headers.
    record: Value,
    #[serde(flatten)]
    details: DeadLetterDetails,
}

impl DeadLetterView {
    pub(super) fn new(viewer: &Arc<Viewer>, query: RecordQuery, filter: GroupFilter) -> Self {
        let cluster = viewer.cluster.subscribe();
        Self { viewer: viewer.clone(), query, group: filter.group, cluster, last_state: None, history: None }
    }

    async fn redriven_offsets(&mut self) -> Result<SortedMap<PartitionIndex, OffsetSet>, CliError> {
        let history = match &mut self.history {
            Some(history) => {
                history.refresh().await?;
                history
            }
            None => {
                let history = RedriveHistory::open(&self.viewer.client()?, &self.query.topic).await;
                self.history.insert(history?)
            }
        };
        Ok(history.sent())
    }

    async fn list(
        &self,
        redriven: &SortedMap<PartitionIndex, OffsetSet>,
    ) -> Result<DeadLetterList, CliError> {
        let mut open = self.query.open(&self.viewer, records::PAGE_OPTIONS).await?;
        open.selector = open.selector.with_dead_letter_group(self.group.clone());
        let (mut page, paging) = records::select_page(&self.query, &mut open).await?;
        let mut records = open.reader.load(&mut page);
        let mut dead_letters = Vec::new();
        while let Some(record) = records.next().await? {
            if let Some(dead_letter) = DeadLetter::read(&record) {
                dead_letters.push(row(dead_letter, &open.decoder.decode(&record).await, redriven));
            }
        }
        // Sort by the time of dead-lettering, which can differ from the order of the records' timestamps.
        dead_letters.sort_by_key(|dead_letter| dead_letter.details.given_up_ms);
        dead_letters.reverse();
        Ok(DeadLetterList {
            topic_id: Some(open.topic_id.clone()),
            dead_letters,
            paging: paging.with_gaps(&page),
        })
    }
}

fn row(
    dead_letter: DeadLetter,
    decoded: &DecodedRecord,
    redriven: &SortedMap<PartitionIndex, OffsetSet>,
) -> DeadLetterRow {
    let details = dead_letter.details(redriven);
    let timestamp = dead_letter.record_time();
    let DeadLetter { mut record, headers, .. } = dead_letter;
    (record.headers, record.timestamp) = (headers, timestamp);
    DeadLetterRow { record: preview(&record, decoded), details }
}

impl View for DeadLetterView {
    type Update = DeadLetterList;

    /// Reads the topic again after new dead letters arrive or a redrive makes progress.
    async fn next(&mut self) -> Result<DeadLetterList, CliError> {
        loop {
            let cluster = next(&mut self.cluster).await.ok_or_else(super::node_stopping)?;
            if let Err(error) = self.viewer.require(Operation::Read, Resource::topic(&self.query.topic)) {
                self.last_state = None;
                return Err(error);
            }
            let Some(topic) = cluster.image.topic(&self.query.topic) else {
                self.history = None;
                if self.last_state.replace((0, SortedMap::new())).is_none() {
                    let note = format!(
                        "Topic {} does not exist yet: the first dead-letter record creates it.",
                        self.query.topic
                    );
                    return Ok(DeadLetterList {
                        topic_id: None,
                        dead_letters: Vec::new(),
                        paging: Paging { notes: vec![note], ..Paging::default() },
                    });
                }
                continue;
            };
            let end = cluster
                .topic_stats
                .get(&topic.id)
                .map_or(0, |stats| stats.partitions.iter().map(|(end, _)| end).sum());
            let redriven = self.redriven_offsets().await?;
            if self.last_state.as_ref().is_some_and(|(before, known)| *before == end && *known == redriven) {
                continue;
            }
            let list = self.list(&redriven).await?;
            self.last_state = Some((end, redriven));
            return Ok(list);
        }
    }
}

/// Selects the dead letters to redrive.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct RedriveRequest {
    topic: String,
    /// If set, the request fails once another topic has taken the name.
    topic_id: Option<String>,
    /// Limits the redrive to this group, unless it is empty.
    #[serde(default)]
    group: String,
    /// The partition and offset of each dead letter.
    #[serde(default, rename = "letters")]
    dead_letters: Vec<(i32, i64)>,
    /// Selects all dead letters that have not been redriven yet.
    #[serde(default)]
    all: bool,
}

/// Redrives the selected dead letters and returns a summary.
pub(super) async fn redrive(viewer: &Viewer, request: RedriveRequest) -> Result<Value, CliError> {
    if request.all != request.dead_letters.is_empty() {
        return Err(CliError::usage("select either specific dead-letter records or all of them"));
    }
    records::check_topic_id(viewer, &request.topic, request.topic_id.as_deref()).await?;
    let client = viewer.client()?;
    // A separate task completes the redrive even if the browser disconnects.
    let task = tokio::spawn(contain_task("a redrive", async move {
        let redrive = Redrive::of(
            request.topic,
            Some(request.group).filter(|group| !group.is_empty()),
            request.dead_letters,
        );
        let outcome = redrive.run(&client, None).await;
        outcome.map(
            |summary| serde_json::json!({ "told": for_redrive(&summary.text(&redrive)), "sum": summary }),
        )
    }));
    task.await.map_err(|_| CliError::new("the redrive has failed; the node's log has the cause"))?
}
