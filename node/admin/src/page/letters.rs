//! Dead letters: what share groups have given up, why, and whether it was sent back; and sending it back, where that is allowed.
//! The same as `highwater dlq show` prints and `highwater dlq redrive` does.

use super::cluster::Snapshot;
use super::live::View;
use super::records::{self, Paging, RecordQuery, preview};
use super::shared::{Seen, next};
use super::viewer::Viewer;
use highwater_core::ids::PartitionIndex;
use highwater_core::security::{Operation, Resource};
use highwater_core::sorted::SortedMap;
use highwater_net_tcp::contain_task;
use highwater_operations::CliError;
use highwater_operations::dead_letters::memory::Memory;
use highwater_operations::dead_letters::reading::{Letter, Story};
use highwater_operations::dead_letters::redrive::Redrive;
use highwater_operations::dead_letters::sent::Sent;
use highwater_records::codec::DecodedRecord;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::sync::Arc;

/// Whose letters are wanted; empty for all groups.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct OfGroup {
    group: String,
}

/// The newest letters of a topic, or those from a place on.
#[derive(Debug)]
pub(super) struct Letters {
    viewer: Arc<Viewer>,
    asked: RecordQuery,
    group: String,
    cluster: Seen<Snapshot>,
    /// The end of the topic, and which letters were sent back, when the last look was made.
    seen: Option<(i64, SortedMap<PartitionIndex, Sent>)>,
    /// Read on with each look.
    memory: Option<Memory>,
}

#[derive(Serialize)]
pub(super) struct Look {
    letters: Vec<LetterRow>,
    #[serde(flatten)]
    paging: Paging,
}

#[derive(Serialize)]
struct LetterRow {
    /// The record with its own headers.
    record: Value,
    #[serde(flatten)]
    story: Story,
}

impl Letters {
    pub(super) fn new(viewer: &Arc<Viewer>, asked: RecordQuery, of: OfGroup) -> Self {
        let cluster = viewer.cluster.look();
        Self { viewer: viewer.clone(), asked, group: of.group, cluster, seen: None, memory: None }
    }

    async fn sent(&mut self) -> Result<SortedMap<PartitionIndex, Sent>, CliError> {
        let memory = match &mut self.memory {
            Some(memory) => {
                memory.refresh().await?;
                memory
            }
            None => {
                let memory = Memory::open(&self.viewer.client()?, &self.asked.topic).await;
                self.memory.insert(memory?)
            }
        };
        Ok(memory.sent())
    }

    async fn look(&self, sent: &SortedMap<PartitionIndex, Sent>) -> Result<Look, CliError> {
        let mut open = self.asked.open(&self.viewer, records::PAGE_OPTIONS).await?;
        open.selector = open.selector.with_dead_letter_group(self.group.clone());
        let (mut page, paging) = records::select_page(&self.asked, &mut open).await?;
        let mut records = open.reader.load(&mut page);
        let mut letters = Vec::new();
        while let Some(record) = records.next().await? {
            if let Some(letter) = Letter::read(&record) {
                letters.push(row(letter, &open.decoder.decode(&record).await, sent));
            }
        }
        // A record can be older than others that the group gave up before it.
        letters.sort_by_key(|letter| letter.story.given_up_ms);
        letters.reverse();
        Ok(Look { letters, paging: paging.with_gaps(&page) })
    }
}

fn row(letter: Letter, decoded: &DecodedRecord, sent: &SortedMap<PartitionIndex, Sent>) -> LetterRow {
    let story = letter.story(sent);
    let timestamp = letter.record_time();
    let Letter { mut record, headers, .. } = letter;
    (record.headers, record.timestamp) = (headers, timestamp);
    LetterRow { record: preview(&record, decoded), story }
}

impl View for Letters {
    type Look = Look;

    /// Reads again once there are more letters, or some were sent back.
    async fn next(&mut self) -> Result<Look, CliError> {
        loop {
            let cluster = next(&mut self.cluster).await.ok_or_else(super::node_stopping)?;
            if let Err(why) = self.viewer.require(Operation::Read, Resource::topic(&self.asked.topic)) {
                self.seen = None;
                return Err(why);
            }
            let Some(topic) = cluster.image.topic(&self.asked.topic) else {
                self.memory = None;
                if self.seen.replace((0, SortedMap::new())).is_none() {
                    let note = format!(
                        "Topic {} does not exist yet: the first dead-letter record creates it.",
                        self.asked.topic
                    );
                    return Ok(Look {
                        letters: Vec::new(),
                        paging: Paging { notes: vec![note], ..Paging::default() },
                    });
                }
                continue;
            };
            let end = cluster
                .flows
                .get(&topic.id)
                .map_or(0, |flow| flow.partitions.iter().map(|(end, _)| end).sum());
            let sent = self.sent().await?;
            if self.seen.as_ref().is_some_and(|(before, known)| *before == end && *known == sent) {
                continue;
            }
            let look = self.look(&sent).await?;
            self.seen = Some((end, sent));
            return Ok(look);
        }
    }
}

/// Letters that are to go back.
#[derive(Debug, Deserialize)]
pub(super) struct Chosen {
    topic: String,
    /// Only those of this group; empty for all groups.
    #[serde(default)]
    group: String,
    /// Partition and offset of each.
    #[serde(default)]
    letters: Vec<(i32, i64)>,
    /// All that were not sent back yet.
    #[serde(default)]
    all: bool,
}

/// Sends letters back, and says what became of them.
pub(super) async fn redrive(viewer: &Viewer, chosen: Chosen) -> Result<Value, CliError> {
    if chosen.all != chosen.letters.is_empty() {
        return Err(CliError::usage("name dead-letter records, or all of them"));
    }
    let client = viewer.client()?;
    // Whoever closes the page does not stop it halfway.
    let redriving = tokio::spawn(contain_task("a redrive", async move {
        let redrive =
            Redrive::of(chosen.topic, Some(chosen.group).filter(|group| !group.is_empty()), chosen.letters);
        let outcome = redrive.run(&client, None).await;
        outcome.map(|sum| serde_json::json!({ "told": sum.text(&redrive), "sum": sum }))
    }));
    redriving.await.map_err(|_| CliError::new("the redrive has failed; the node's log has the cause"))?
}
