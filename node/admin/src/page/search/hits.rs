//! The response to a search: JSON lines with its progress and the hits to display.

use super::{AbortReason, RunningSearch};
use highwater_client::ConsumedRecord;
use highwater_records::reader::search::Progress;
use highwater_records::reader::{Order, ScanEvent, Shortlist};
use serde::Serialize;
use serde_json::Value;
use std::time::Duration;
use tokio::time::Instant;

const LINE_INTERVAL: Duration = Duration::from_millis(400);

/// A search's hits, and the next line for the client.
pub(super) struct Listing {
    shortlist: Shortlist,
    line: Line,
    /// The notes on the range. They explain the result, so they go into the last line, which is all that scripts read.
    range_notes: Vec<String>,
    has_gaps: bool,
}

#[derive(Serialize)]
struct Line {
    state: State,
    order: Order,
    #[serde(flatten)]
    progress: Progress,
    /// The number of hits on earlier pages.
    preceding: u64,
    /// Partition and offset of the hits to show, in their order.
    #[serde(rename = "shown")]
    displayed: Vec<(i32, i64)>,
    /// The records of `displayed` that the client has not received yet.
    records: Vec<Value>,
    /// New messages about omitted records, with the reasons.
    notes: Vec<String>,
}

#[derive(Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
enum State {
    Searching,
    /// The search has covered the entire requested range.
    Complete,
    /// The search has ended with omissions, which the notes describe.
    Incomplete,
}

impl Listing {
    /// `offline` names the partitions that the search omits, if there are any.
    pub(super) fn new(shortlist: Shortlist, mut notes: Vec<String>, offline: Option<String>) -> Self {
        let has_gaps = offline.is_some();
        notes.extend(offline);
        let line = Line {
            state: State::Searching,
            order: shortlist.order(),
            preceding: 0,
            progress: Progress::default(),
            displayed: Vec::new(),
            records: Vec::new(),
            notes: Vec::new(),
        };
        Self { shortlist, line, range_notes: notes, has_gaps }
    }

    /// Runs the search. Writes a line at the start, at regular intervals, and at the end.
    pub(super) async fn write(mut self, mut running: RunningSearch) -> Result<(), AbortReason> {
        let mut line_due = Instant::now();
        self.line.state = loop {
            if Instant::now() >= line_due {
                self.write_line(&mut running).await?;
                line_due = Instant::now() + LINE_INTERVAL;
            }
            match running.search.next().await {
                Ok(Some(ScanEvent::Records(chunk))) => self.shortlist.offer(chunk.records),
                Ok(Some(ScanEvent::Gap(gap))) => {
                    self.has_gaps = true;
                    self.line.notes.push(gap.to_string());
                }
                Ok(None) => break if self.has_gaps { State::Incomplete } else { State::Complete },
                Err(error) => {
                    self.line.notes.push(error.to_string());
                    break State::Incomplete;
                }
            }
        };
        self.line.notes.append(&mut self.range_notes);
        self.line.notes.extend(running.search.selector.undecoded_note());
        self.line.notes.extend(running.search.selector.missing_fields_note());
        self.write_line(&mut running).await
    }

    async fn write_line(&mut self, running: &mut RunningSearch) -> Result<(), AbortReason> {
        let position = |record: &ConsumedRecord| (record.lane.partition.0, record.offset.0);
        let listed = self.shortlist.records();
        let added =
            listed.iter().copied().filter(|hit| !self.line.displayed.contains(&position(hit))).collect();
        self.line.displayed = listed.into_iter().map(position).collect();
        self.line.records = running.previewer.previews(&running.reader, added).await;
        self.line.preceding = self.shortlist.preceding();
        self.line.progress = running.search.progress;
        let mut line = serde_json::to_vec(&self.line)?;
        line.push(b'\n');
        self.line.records.clear();
        self.line.notes.clear();
        running.write(line).await
    }
}
