//! `GET records`: fetches until there is something to hand out, or the time is over.

use super::decoding::{Decoded, Undecoded, decode, no_turn, show, unreadable};
use super::fetches::{Arrived, Order};
use super::instance::Instance;
use super::messages::Answer;
use super::source::{Source, check_group, may_read, name_of, resolve};
use super::{BACKOFF, CHARGE_BYTES_MAX, POLL_WAIT_MAX, unavailable};
use crate::records::caller::Share;
use bytes::Bytes;
use highwater_broker::peers::calls::CallResponder;
use highwater_client::messages::PartitionData;
use highwater_client::{ErrorCode, LeaderEpoch, Position};
use highwater_core::client::consumer::memory_size;
use highwater_core::ids::{Offset, TopicPartition};
use highwater_core::sorted::SortedMap;
use highwater_rest::instances::{DeliveryOutcome, NamedPartition, PollDecision, PollLimits, fencing};
use highwater_rest::{RestApiError, RestErrorCode};
use std::time::Duration;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::{Instant, sleep, timeout};

/// An answer ends with the record that reaches this size.
const ANSWER_BYTES_MAX: usize = 4 << 20;
/// The most of one partition that is decompressed at a time.
const DECODED_BYTES_MAX: usize = 2 << 20;
/// A poll lets other tasks run after writing this much of its answer.
const TURN_BYTES: usize = 64 << 10;
/// How often a poll that waits looks for other requests, and for its client.
const LOOK_INTERVAL: Duration = Duration::from_millis(100);
/// However short its timeout, a poll waits this long for records that are already there.
const FIRST_FETCH_MAX: Duration = Duration::from_secs(1);
/// How far the receipt for an answer may lag behind the client's next request.
const RECEIPT_LAG_MAX: Duration = Duration::from_secs(2);
/// What is read for each record of `max.poll.records`, and the least that is read.
const RECORD_BYTES_USUAL: usize = 16 << 10;

/// The answer of a poll, as it grows.
struct Draft {
    /// A list without its closing bracket.
    json: Vec<u8>,
    records: usize,
    /// Of stored keys and values.
    bytes: usize,
    bytes_max: usize,
    is_full: bool,
    memory: Share,
    /// Held while it has a huge record.
    turn: Option<OwnedSemaphorePermit>,
}

impl Instance {
    pub(super) async fn poll(&mut self, limits: PollLimits, received_at: Instant, reply: CallResponder) {
        if !reply.is_awaited() {
            return;
        }
        let wait_max = POLL_WAIT_MAX.saturating_sub(received_at.elapsed());
        let wait = limits.wait.unwrap_or(self.settings.poll_wait).min(wait_max);
        match self.gather(wait, limits.bytes_max, &reply).await {
            Ok(mut draft) => {
                if draft.records > 0
                    && self.progress.decide_poll(self.seat.requests.len()) == PollDecision::Withhold
                {
                    return Answer::records(self.settings.format).post(reply, Bytes::from_static(b"[]"));
                }
                draft.json.push(b']');
                draft.json.shrink_to_fit();
                if draft.records > 0 {
                    self.caller.charge_read(draft.json.len());
                }
                let sent = Answer::records(self.settings.format).send(reply, draft.json.into());
                let turn = draft.turn;
                self.delivery = Some(tokio::spawn(async move {
                    let _turn = turn;
                    sent.await
                }));
            }
            Err(problem) => {
                self.progress.discard_staged();
                Answer::from(problem).post(reply, Bytes::new());
            }
        }
    }

    /// Decides whether the last poll's records were returned. In doubt they were not.
    pub(super) async fn settle_delivery(&mut self) {
        let Some(mut delivery) = self.delivery.take() else { return };
        let outcome = match timeout(RECEIPT_LAG_MAX, &mut delivery).await {
            Ok(Ok(true)) => DeliveryOutcome::Confirmed,
            _ => DeliveryOutcome::Unconfirmed,
        };
        delivery.abort();
        self.progress.complete_delivery(outcome);
    }

    async fn gather(
        &mut self,
        wait: Duration,
        bytes_max: usize,
        reply: &CallResponder,
    ) -> Result<Draft, RestApiError> {
        let began = Instant::now();
        let bytes_min = if self.progress.has_withheld_records() { 0 } else { self.settings.poll_bytes_min };
        self.begin_poll().await?;
        let memory = self.gateway.instances.reading.take(&self.caller, 0)?;
        let mut draft =
            Draft { json: vec![b'['], records: 0, bytes: 0, bytes_max, is_full: false, memory, turn: None };
        let mut group_problem = None;
        let mut waits = false;
        loop {
            group_problem = self.keep_up().await.err().or(group_problem);
            if self.progress.has_lost_unfinished_records() {
                return Err(unavailable(
                    "The group has taken this instance's partitions away during the poll",
                ));
            }
            if self.caller.read_pause().is_zero() {
                self.begin_fetches(self.bytes_to_read(&draft), waits);
            }
            let arrived =
                self.fetches.next(wait.saturating_sub(began.elapsed()).clamp(BACKOFF, LOOK_INTERVAL)).await;
            self.check_permissions()?;
            let is_throttled = !self.caller.read_pause().is_zero();
            let has_advanced = !is_throttled && self.take_arrived(arrived, &mut draft).await;
            waits = !is_throttled && !has_advanced;

            let has_enough = draft.is_full || (draft.records > 0 && draft.bytes >= bytes_min);
            let is_busy =
                (has_advanced || self.fetches.is_answer_near()) && began.elapsed() < FIRST_FETCH_MAX;
            let is_in_the_way = !self.seat.requests.is_empty() && began.elapsed() >= LOOK_INTERVAL;
            let is_over = (began.elapsed() >= wait || is_in_the_way) && !is_busy;
            if has_enough
                || is_over
                || !reply.is_awaited()
                || self.seat.is_lost()
                || self.gateway.is_stopping()
            {
                break;
            }
            match self.progress.error() {
                Some(problem) if !problem.is_retriable() && !is_busy => break,
                Some(_) => sleep(BACKOFF).await,
                None => {}
            }
        }
        self.seat.require_tenure().await?;
        // An empty list would say that there is nothing to read.
        let is_outside = self.source.is_subscription() && !self.coordinator.has_joined();
        let problem = if is_outside { group_problem } else { self.progress.error().cloned() };
        match problem {
            Some(problem) if draft.records == 0 => {
                // No record is staged, and aborted ones need not be read again.
                self.progress.mark_delivered();
                self.progress.take_non_retriable_error();
                Err(problem)
            }
            _ => Ok(draft),
        }
    }

    async fn begin_poll(&mut self) -> Result<(), RestApiError> {
        self.check_permissions()?;
        if matches!(self.source, Source::Nothing) {
            let message =
                "This instance reads nothing yet. POST to its /subscription or its /assignments first.";
            return Err(RestApiError::new(RestErrorCode::IllegalState, message));
        }
        if let Source::Partitions(named) = &self.source {
            let image = self.gateway.node.image();
            named.iter().try_for_each(|named| resolve(&image, named).map(drop))?;
        }
        self.progress.finish_records();
        if let Err(problem) = self.commit_automatically().await {
            tracing::debug!(%problem, "the next poll repeats an automatic commit");
        }
        // The records of other partitions must not hide it for ever.
        if let Some(problem) = self.progress.take_non_retriable_error() {
            return Err(problem);
        }
        if !self.progress.is_ready() {
            self.heartbeat_due = Instant::now();
        }
        self.fetches.discard_arrived();
        Ok(())
    }

    /// What a small poll does not take would be read in vain.
    fn bytes_to_read(&self, draft: &Draft) -> usize {
        let for_records = self.settings.poll_records_max.saturating_mul(RECORD_BYTES_USUAL);
        // A decoded record takes more than its key and its value.
        for_records.min(draft.bytes_max.saturating_mul(2)).clamp(RECORD_BYTES_USUAL, DECODED_BYTES_MAX)
    }

    fn check_permissions(&self) -> Result<(), RestApiError> {
        check_group(&self.caller, &self.seat.id.group)?;
        self.source.check(&self.caller)
    }

    fn begin_fetches(&mut self, bytes_max: usize, waits: bool) {
        let image = self.gateway.node.image();
        let mut by_leader = SortedMap::<_, Vec<_>>::new();
        for (at, position) in self.progress.fetch_order() {
            let Some((state, named)) = image.partition(at).zip(name_of(&image, at)) else { continue };
            match state.leader {
                _ if !may_read(&self.caller, &named.topic) => {}
                Some(leader) => by_leader.entry(leader).or_default().push((at, state.leader_epoch, position)),
                None => self.progress.set_error(at, Some(unavailable(format!("No broker leads {named}")))),
            }
        }
        for (leader, partitions) in by_leader {
            let order = Order { leader, partitions, isolation: self.settings.isolation, bytes_max, waits };
            self.fetches.begin(self.gateway.clone(), self.caller.clone(), order);
        }
    }

    /// Returns whether a position has changed, so that another fetch may bring more at once.
    async fn take_arrived(&mut self, mut arrived: Arrived, draft: &mut Draft) -> bool {
        let image = self.gateway.node.image();
        let mut has_advanced = false;
        for (at, position) in self.progress.fetch_order() {
            let Some((asked, data)) = arrived.partitions.remove(&at) else { continue };
            let Some(named) = name_of(&image, at).filter(|named| may_read(&self.caller, &named.topic)) else {
                continue;
            };
            if !fencing::is_fetch_current(asked, position) || draft.is_full {
                continue;
            }
            let records_before = draft.records;
            let taken = match data {
                Ok(data) => self.take_partition(at, &named, position, data, draft).await,
                Err(problem) => Err(problem),
            };
            if draft.records > records_before {
                self.origins.note(&image, &named, at.topic_id);
            }
            self.progress.set_error(at, taken.err());
            has_advanced |= self.progress.partitions()[&at].fetch_position() != Some(position);
        }
        // The decoded records are gone, so this gives memory back as a rule.
        draft.is_full |= draft.count_memory(0).is_err() && draft.records > 0;
        has_advanced
    }

    async fn take_partition(
        &mut self,
        at: TopicPartition,
        named: &NamedPartition,
        position: Position,
        data: PartitionData,
        draft: &mut Draft,
    ) -> Result<(), RestApiError> {
        match data.error_code {
            ErrorCode::None => {}
            // This is also the answer to an epoch that the leader does not know, such as one of another cluster.
            ErrorCode::OffsetOutOfRange if position.leader_epoch != LeaderEpoch::NONE => {
                self.progress.stage(at, None, without_epoch(position.offset));
                return Ok(());
            }
            ErrorCode::OffsetOutOfRange => {
                self.progress.mark_out_of_range(at);
                self.heartbeat_due = Instant::now();
                return Ok(());
            }
            ErrorCode::CorruptMessage if data.readable_from > position.offset.0 => {
                let why = format!(
                    "they are damaged, or missing from the object store. If an operator puts them back, polls go on without a loss. \
                     The next readable offset is {}",
                    data.readable_from
                );
                return Err(unreadable(named, position.offset, &why));
            }
            code => return Err(unavailable(format!("The leader of {named} answers {code}"))),
        }
        let diverging_end = Offset(data.diverging_epoch.end_offset);
        if let Some(earlier) = fencing::position_after_divergence(position, diverging_end) {
            self.progress.stage(at, None, earlier);
            return Ok(());
        }
        if data.records.as_ref().is_none_or(Bytes::is_empty) {
            return Ok(());
        }
        let bytes_max = self.bytes_to_read(draft);
        draft.count_memory(bytes_max)?;
        let Some(cursor) = self.progress.partition_mut(at) else { return Ok(()) };
        let is_huge = cursor.huge_fetch_offset == Some(position.offset);
        match decode(&self.gateway, &self.caller, data, position, bytes_max, is_huge).await {
            Ok(decoded) => self.take_records(at, named, decoded, draft).await,
            Err(Undecoded::NoTurn) => {
                cursor.huge_fetch_offset = Some(position.offset);
                Err(no_turn())
            }
            Err(Undecoded::Malformed(error)) => Err(unreadable(named, position.offset, &error.to_string())),
            Err(Undecoded::Failed(problem)) => Err(problem),
        }
    }

    async fn take_records(
        &mut self,
        at: TopicPartition,
        named: &NamedPartition,
        decoded: Decoded,
        draft: &mut Draft,
    ) -> Result<(), RestApiError> {
        draft.turn = draft.turn.take().or(decoded.turn);
        // The records, and their JSON.
        let needed = 3 * decoded.records.iter().map(|(record, _)| memory_size(record)).sum::<usize>();
        draft.count_memory(needed)?;
        for (record, next) in &decoded.records {
            let bytes =
                record.key.as_ref().map_or(0, Bytes::len) + record.value.as_ref().map_or(0, Bytes::len);
            // The first record goes out whatever its size, or it would block its partition.
            draft.is_full |= draft.records > 0 && draft.bytes + bytes > draft.bytes_max;
            if draft.is_full {
                return Ok(());
            }
            let before = draft.json.len();
            if draft.records > 0 {
                draft.json.push(b',');
            }
            let shown =
                show(&self.gateway, &self.caller, self.settings.render_mode, named, record, &mut draft.json)
                    .await;
            shown.inspect_err(|_| draft.json.truncate(before))?;
            draft.records += 1;
            draft.bytes += bytes;
            draft.is_full =
                draft.records >= self.settings.poll_records_max || draft.json.len() >= ANSWER_BYTES_MAX;
            self.progress.stage(at, Some(record.offset), *next);
            if before / TURN_BYTES != draft.json.len() / TURN_BYTES {
                tokio::task::yield_now().await;
            }
        }
        self.progress.stage(at, None, decoded.end);
        Ok(())
    }
}

impl Draft {
    fn count_memory(&mut self, decoded_bytes: usize) -> Result<(), RestApiError> {
        self.memory.resize((self.json.len() + decoded_bytes).min(CHARGE_BYTES_MAX))
    }
}

pub(super) const fn without_epoch(offset: Offset) -> Position {
    Position { offset, leader_epoch: LeaderEpoch::NONE }
}
