//! Counts the delivered records of each partition, and the failures.

use super::limit::rejection_advice;
use super::position::Position;
use crate::interruption::Interruption;
use highwater_client::{InFlight, SendError};
use highwater_command_support::output::count;
use highwater_core::client::producer::{DeliveryError, FailureCause};
use highwater_core::sorted::SortedMap;
use highwater_operations::CliError;
use highwater_operations::error::send_error_text;
use serde::Serialize;
use std::time::Duration;
use tokio::sync::{mpsc, watch};

/// How long an interrupted command waits for the acknowledgements of the records in flight.
pub(super) const GRACE_PERIOD: Duration = Duration::from_secs(5);

/// A record that was submitted for delivery.
pub(super) struct Sent {
    /// The pending delivery, or the reason why this record cannot be sent. That does not stop the other records.
    pub(super) outcome: Result<InFlight, CliError>,
    pub(super) size_bytes: usize,
    /// The input position before the record.
    pub(super) before: Position,
    /// The input position after the record.
    pub(super) after: Position,
}

pub(super) struct Tally {
    /// What the input consists of: lines or records.
    unit: &'static str,
    records: u64,
    bytes: u64,
    failed: u64,
    /// The error of the first record that cannot be sent. Later errors are mostly the same.
    first_rejection: Option<String>,
    failure: Option<DeliveryFailure>,
    /// The input position of the last delivered record, or of the last one that `--skip` omits.
    last_delivered: Position,
    ending: Ending,
    partitions: SortedMap<i32, PartitionTally>,
    /// Tells the reader of the input when a record was not delivered.
    stop: watch::Sender<bool>,
}

/// Why the tally stopped counting.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Ending {
    Finished,
    /// A signal arrived, and the outcome of every submitted record is known.
    Interrupted,
    /// A signal arrived, and records were still in flight after [`GRACE_PERIOD`].
    GraceExpired,
}

/// Where delivery has ended.
struct DeliveryFailure {
    /// The position before the first record that was not delivered.
    at: Position,
    /// The number of later records that were delivered, because other partitions had already received them.
    beyond: u64,
    reason: String,
    rank: Rank,
}

/// How well a record's error explains why delivery has stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Rank {
    /// Another record was lost.
    Abandoned,
    /// Another record of its batch is at fault.
    Neighbour,
    Own,
}

impl Rank {
    fn of(error: &SendError) -> Self {
        match error {
            SendError::Delivery(error) if error.cause == FailureCause::Abandoned => Self::Abandoned,
            SendError::Delivery(error) if !error.is_at_fault => Self::Neighbour,
            _ => Self::Own,
        }
    }
}

/// The records delivered to one partition.
#[derive(Clone, Debug, Default, Serialize)]
pub(super) struct PartitionTally {
    pub(super) partition: i32,
    pub(super) records: u64,
    /// `null` if the broker reports no offsets, as with `--acks 0`.
    pub(super) first_offset: Option<i64>,
    pub(super) last_offset: Option<i64>,
}

/// The outcome of all records.
#[derive(Debug, Serialize)]
pub(super) struct Summary {
    pub(super) topic: String,
    pub(super) records: u64,
    pub(super) bytes: u64,
    pub(super) failed: u64,
    /// Records without key and value.
    pub(super) empty: u64,
    /// Records whose line lacks the key separator.
    pub(super) without_key: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) error: Option<String>,
    /// The number of input records to skip when resuming, if delivery stopped early.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) resume_after: Option<u64>,
    /// The value of `--skip` for resuming: `resume_after` with a checksum.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) resume_skip: Option<String>,
    pub(super) elapsed_ms: u64,
    pub(super) partitions: Vec<PartitionTally>,
}

impl Tally {
    /// Also returns a receiver that changes when the sender must stop.
    pub(super) fn new(unit: &'static str, skipped: Position) -> (Self, watch::Receiver<bool>) {
        let (stop, stopped) = watch::channel(false);
        let tally = Self {
            unit,
            records: 0,
            bytes: 0,
            failed: 0,
            first_rejection: None,
            failure: None,
            last_delivered: skipped,
            ending: Ending::Finished,
            partitions: SortedMap::new(),
            stop,
        };
        (tally, stopped)
    }

    /// Counts deliveries until the channel closes, or the grace period after an interruption expires.
    pub(super) async fn run(mut self, deliveries: mpsc::Receiver<Sent>, interruption: Interruption) -> Self {
        self.ending = tokio::select! {
            biased;
            () = self.count_all(deliveries) => {
                if interruption.is_requested() { Ending::Interrupted } else { Ending::Finished }
            }
            () = interruption.wait_with_grace(GRACE_PERIOD) => Ending::GraceExpired,
        };
        self
    }

    async fn count_all(&mut self, mut deliveries: mpsc::Receiver<Sent>) {
        while let Some(Sent { outcome, size_bytes, before, after }) = deliveries.recv().await {
            let number = after.records;
            let in_flight = match outcome {
                Ok(in_flight) => in_flight,
                Err(detail) => {
                    self.failed += 1;
                    self.first_rejection
                        .get_or_insert_with(|| format!("{} {number} of the input: {detail}", self.unit));
                    continue;
                }
            };
            match in_flight.delivered().await {
                Ok(metadata) => {
                    self.records += 1;
                    self.last_delivered = after;
                    self.bytes += size_bytes as u64;
                    self.failure.iter_mut().for_each(|end| end.beyond += 1);
                    let partition = self.partitions.entry(metadata.partition.0).or_default();
                    partition.partition = metadata.partition.0;
                    partition.count(metadata.offset.0);
                }
                Err(error) => self.lost(before, &error),
            }
        }
    }

    /// Counts a failed delivery, and stops the sender.
    fn lost(&mut self, before: Position, error: &SendError) {
        let number = before.records + 1;
        self.failed += 1;
        let _ = self.stop.send(true); // the whole input may have been sent
        let rank = Rank::of(error);
        let advice = match error {
            SendError::Delivery(DeliveryError { cause: FailureCause::Refused(code), .. }) => {
                rejection_advice(*code)
            }
            _ => "",
        };
        let reason = || format!("{} {number} of the input: {}{advice}", self.unit, send_error_text(error));
        match &mut self.failure {
            None => self.failure = Some(DeliveryFailure { at: before, beyond: 0, reason: reason(), rank }),
            Some(end) if end.rank < rank => (end.reason, end.rank) = (reason(), rank),
            Some(_) => {}
        }
    }

    /// Describes where to resume after an interruption.
    fn interruption_text(&self) -> String {
        let mut lines = vec![format!("interrupted; --skip {} continues the same input", self.last_delivered)];
        lines.extend(self.first_rejection.clone());
        if self.ending == Ending::GraceExpired {
            lines.push(
                "later records were sent but not confirmed; sent again, they may be stored twice".to_owned(),
            );
        }
        lines.join("\n  ")
    }

    pub(super) fn summary(self, topic: &str, elapsed: Duration) -> Summary {
        let (error, resume) = match &self.failure {
            Some(end) => {
                (Some(end.text(self.unit, self.records, self.first_rejection.as_deref())), Some(end.at))
            }
            None if self.ending == Ending::Finished => (self.first_rejection, None),
            None => (Some(self.interruption_text()), Some(self.last_delivered)),
        };
        Summary {
            topic: topic.to_owned(),
            records: self.records,
            bytes: self.bytes,
            failed: self.failed,
            empty: 0,
            without_key: 0,
            error,
            resume_after: resume.map(|position| position.records),
            resume_skip: resume.as_ref().map(Position::to_string),
            elapsed_ms: u64::try_from(elapsed.as_millis()).unwrap_or(u64::MAX),
            partitions: self.partitions.into_values().collect(),
        }
    }
}

impl DeliveryFailure {
    /// Describes the error, the number of stored records, and where to resume.
    fn text(&self, unit: &str, records: u64, first_rejection: Option<&str>) -> String {
        let Self { at, beyond, reason, .. } = self;
        let mut text = reason.clone();
        let units = |n| count(n, unit, &format!("{unit}s"));
        if let Some(first_rejection) = first_rejection {
            text += &format!("\n  {first_rejection}");
        }
        text += &match records - beyond {
            0 if at.records == 0 => format!("\n  no {unit} before it is stored"),
            0 => format!("\n  no {unit} before it is stored by this run; --skip {at} continues there"),
            stored => format!("\n  stored before it: {}; --skip {at} continues there", units(stored)),
        };
        if *beyond > 0 {
            text += &format!(
                "\n  stored after it, in other partitions: {}; sent again, they are stored twice",
                units(*beyond)
            );
        }
        text
    }
}

impl PartitionTally {
    fn count(&mut self, offset: i64) {
        self.records += 1;
        if offset >= 0 {
            self.first_offset = Some(self.first_offset.map_or(offset, |first| first.min(offset)));
            self.last_offset = Some(self.last_offset.map_or(offset, |last| last.max(offset)));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_delivery_reports_where_to_resume() {
        let describe = |at, beyond, records| {
            let end = DeliveryFailure {
                at: Position::parse(at).unwrap(),
                beyond,
                reason: "line 4 of the input: why".to_owned(),
                rank: Rank::Own,
            };
            end.text("line", records, None)
        };
        assert_eq!(
            describe("3:0000abcd", 0, 3),
            "line 4 of the input: why\n  stored before it: 3 lines; --skip 3:0000abcd continues there"
        );
        let nothing = describe("0", 2, 2);
        assert!(!nothing.contains("--skip") && nothing.contains("in other partitions: 2 lines"), "{nothing}");
    }
}
