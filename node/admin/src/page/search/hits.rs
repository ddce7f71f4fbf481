//! The answer to a search: lines of JSON that tell how far it has come, and the hits to show.

use super::{Break, Running};
use crate::page::records::{Span, marked_previews};
use highwater_client::ConsumedRecord;
use highwater_records::search::{News, Order, Progress, Shortlist};
use serde::Serialize;
use serde_json::Value;
use std::pin::pin;
use std::time::Duration;
use tokio::time::sleep;

const LINE_INTERVAL: Duration = Duration::from_millis(400);

/// A search's hits, and what its reader has yet to hear.
pub(super) struct Listing {
    shortlist: Shortlist,
    line: Line,
    has_gaps: bool,
}

#[derive(Serialize)]
struct Line {
    state: State,
    order: Order,
    #[serde(flatten)]
    progress: Progress,
    /// Partition and offset of the hits to show, in their order.
    shown: Vec<(i32, i64)>,
    /// Those of them that no earlier line has had.
    records: Vec<Value>,
    /// What was left out and why, as far as no earlier line has said it.
    notes: Vec<String>,
}

#[derive(Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
enum State {
    Searching,
    /// All records that were asked for were searched.
    Complete,
    /// It has ended, and the notes say what is missing.
    Incomplete,
}

impl Listing {
    pub(super) fn new(span: Span, offsets: i64, count_max: usize) -> Self {
        let line = Line {
            state: State::Searching,
            order: span.order,
            progress: Progress { offsets, ..Progress::default() },
            shown: Vec::new(),
            records: Vec::new(),
            notes: span.notes.into_iter().chain(span.gap.clone()).collect(),
        };
        Self { shortlist: Shortlist::new(span.order, count_max), line, has_gaps: span.gap.is_some() }
    }

    /// Writes a line at once, one now and then, and one at the end.
    pub(super) async fn write(mut self, mut running: Running) -> Result<(), Break> {
        while self.line.state == State::Searching {
            self.write_line(&running).await?;
            let mut due = pin!(sleep(LINE_INTERVAL));
            while self.line.state == State::Searching {
                tokio::select! {
                    biased;
                    () = &mut due => break,
                    news = running.news.recv() => self.hear(news.ok_or(Break::Stopped)?),
                }
            }
        }
        self.write_line(&running).await
    }

    fn hear(&mut self, news: News) {
        match news {
            News::Turn(hits, progress) => {
                self.shortlist.offer(hits);
                self.line.progress = progress;
            }
            News::Gap(note) => {
                self.has_gaps = true;
                self.line.notes.push(note);
            }
            News::Undecoded(note) => self.line.notes.push(note),
            News::End(outcome) => {
                self.line.state =
                    if outcome.is_ok() && !self.has_gaps { State::Complete } else { State::Incomplete };
                self.line.notes.extend(outcome.err().map(|error| error.to_string()));
            }
        }
    }

    async fn write_line(&mut self, running: &Running) -> Result<(), Break> {
        let place = |record: &ConsumedRecord| (record.lane.partition.0, record.offset.0);
        let shown = self.shortlist.records();
        let new: Vec<_> =
            shown.iter().copied().filter(|hit| !self.line.shown.contains(&place(hit))).cloned().collect();
        self.line.shown = shown.into_iter().map(place).collect();
        self.line.records = marked_previews(&running.client, &running.schemas, &new).await;
        let mut line = serde_json::to_vec(&self.line)?;
        line.push(b'\n');
        self.line.notes.clear();
        running.write(line).await
    }
}
