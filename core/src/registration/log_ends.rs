//! Sends the controller the log ends of a broker's leaderless partitions.
//!
//! The broker sends each report twice: immediately, and with `has_waited` after `highwater.election.wait.ms`.
//! The controller ignores the second report if the partition has had a leader in between.

use super::requests::ProposalQueue;
use super::{BrokerLifecycle, LifecycleEffect};
use crate::ids::BrokerEpoch;
use crate::machine::Outbox;
use crate::metadata::peer::{BrokerReplyBody, BrokerRequestBody, LogEndReport};
use crate::sorted::SortedSet;
use crate::time::Instant;
use std::collections::VecDeque;

/// The log end reports that a broker has yet to deliver.
#[derive(Debug, Default)]
pub(super) struct LogEndReports {
    pub(super) queue: ProposalQueue<LogEndReport>,
    /// The reports to repeat with `has_waited`, ordered by the time at which they are due.
    waiting: VecDeque<(Instant, LogEndReport)>,
}

impl LogEndReports {
    /// Queues `reports` in place of earlier reports on the same partitions.
    pub(super) fn add(&mut self, reports: Vec<LogEndReport>, wait_until: Instant) {
        let partitions: SortedSet<_> = reports.iter().map(|report| report.partition).collect();
        self.waiting.retain(|(_, report)| !partitions.contains(&report.partition));
        for report in reports {
            self.waiting.push_back((wait_until, LogEndReport { has_waited: true, ..report.clone() }));
            self.queue.enqueue(report);
        }
    }

    pub(super) fn handle_timeout(&mut self, now: Instant) {
        self.queue.expire_in_flight(now);
        let due = self.waiting.partition_point(|(at, _)| *at <= now);
        for (_, report) in self.waiting.drain(..due) {
            self.queue.enqueue(report);
        }
    }

    pub(super) fn next_timeout(&self) -> Option<Instant> {
        self.waiting.front().map(|(at, _)| *at).into_iter().chain(self.queue.next_timeout()).min()
    }
}

impl BrokerLifecycle {
    pub(super) fn send_log_ends(
        &mut self,
        now: Instant,
        broker_epoch: BrokerEpoch,
        out: &mut Outbox<LifecycleEffect>,
    ) {
        let Some(items) = self.log_ends.queue.next_batch(now) else { return };
        let body = BrokerRequestBody::LogEnds { broker_epoch, items: items.clone() };
        if let Some(correlation) = self.send(body, out) {
            self.log_ends.queue.mark_sent(correlation, items, now + self.config.request_timeout);
        }
    }

    pub(super) fn handle_log_ends_reply(
        &mut self,
        now: Instant,
        body: &BrokerReplyBody,
        out: &mut Outbox<LifecycleEffect>,
    ) {
        if *body == BrokerReplyBody::HealthRecorded {
            self.log_ends.queue.take_in_flight();
            return;
        }
        self.log_ends.queue.back_off(now + self.config.retry_backoff);
        if let BrokerReplyBody::Rejected(reason) = body {
            self.handle_rejection(now, *reason, out);
        }
    }
}
