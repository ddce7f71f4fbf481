//! `GET records`: fetches until the response has enough records or the timeout expires.

use super::decoding::{
    DecodeError, DecodedRecords, append_json, decode, no_permit_error, try_permit, unreadable,
};
use super::fetches::{FetchPlan, FetchResults};
use super::instance::Instance;
use super::messages::PeerReply;
use super::source::{Source, check_group, may_read, name_of, resolve};
use super::{BACKOFF, CHARGE_BYTES_MAX, POLL_WAIT_MAX, unavailable};
use crate::records::caller::BudgetShare;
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

/// A response ends with the record that reaches this size.
const RESPONSE_BYTES_MAX: usize = 4 << 20;
/// The maximum number of bytes of one partition that a poll decompresses at a time.
const DECODED_BYTES_MAX: usize = 2 << 20;
/// A poll yields to other tasks each time it has rendered this many bytes.
const YIELD_BYTES: usize = 64 << 10;
/// The interval at which a waiting poll checks for queued requests and for a disconnected client.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// However short its timeout, a poll waits this long for records that are already there.
const FIRST_FETCH_MAX: Duration = Duration::from_secs(1);
/// How long the next request waits for the receipt of the previous poll's response.
const RECEIPT_LAG_MAX: Duration = Duration::from_secs(2);
/// The fetch size for each record of `max.poll.records`, and the minimum fetch size.
const RECORD_BYTES_USUAL: usize = 16 << 10;

/// The response that a poll is building.
struct PollResponse {
    /// A JSON array without its closing bracket.
    json: Vec<u8>,
    records: usize,
    /// The total size of the keys and values, as stored.
    bytes: usize,
    bytes_max: usize,
    is_full: bool,
    memory: BudgetShare,
    /// The node's permit for a huge record, if the response contains one.
    permit: Option<OwnedSemaphorePermit>,
}

impl Instance {
    pub(super) async fn poll(&mut self, limits: PollLimits, received_at: Instant, reply: CallResponder) {
        if !reply.is_awaited() {
            return;
        }
        let wait_max = POLL_WAIT_MAX.saturating_sub(received_at.elapsed());
        let wait = limits.wait.unwrap_or(self.settings.poll_wait).min(wait_max);
        match self.collect_records(wait, limits.bytes_max, &reply).await {
            Ok(mut response) => {
                if response.records > 0
                    && self.progress.decide_poll(self.registration.requests.len()) == PollDecision::Withhold
                {
                    return PeerReply::records(self.settings.format)
                        .send_detached(reply, Bytes::from_static(b"[]"));
                }
                response.json.push(b']');
                response.json.shrink_to_fit();
                if response.records > 0 {
                    self.caller.charge_read(response.json.len());
                }
                let sent = PeerReply::records(self.settings.format).send(reply, response.json.into());
                let permit = response.permit;
                self.delivery = Some(tokio::spawn(async move {
                    let _permit = permit;
                    sent.await
                }));
            }
            Err(error) => {
                self.progress.discard_staged();
                PeerReply::from(error).send_detached(reply, Bytes::new());
            }
        }
    }

    /// Waits briefly for the receipt of the last poll's response. Without a receipt, the records are read again.
    pub(super) async fn await_delivery(&mut self) {
        let Some(mut delivery) = self.delivery.take() else { return };
        let outcome = match timeout(RECEIPT_LAG_MAX, &mut delivery).await {
            Ok(Ok(true)) => DeliveryOutcome::Confirmed,
            _ => DeliveryOutcome::Unconfirmed,
        };
        delivery.abort();
        self.progress.complete_delivery(outcome);
    }

    async fn collect_records(
        &mut self,
        wait: Duration,
        bytes_max: usize,
        reply: &CallResponder,
    ) -> Result<PollResponse, RestApiError> {
        let started_at = Instant::now();
        let bytes_min = if self.progress.has_withheld_records() { 0 } else { self.settings.poll_bytes_min };
        self.start_poll().await?;
        let memory = self.gateway.instances.reading.take(&self.caller, 0)?;
        let mut response = PollResponse {
            json: vec![b'['],
            records: 0,
            bytes: 0,
            bytes_max,
            is_full: false,
            memory,
            permit: None,
        };
        let mut group_error = None;
        let mut is_long_poll = false;
        loop {
            group_error = self.maintain_membership().await.err().or(group_error);
            if self.progress.has_lost_unfinished_records() {
                return Err(unavailable(
                    "The group has taken this instance's partitions away during the poll",
                ));
            }
            if self.caller.fetch_throttle_time().is_zero() {
                self.start_fetches(self.bytes_to_read(&response), is_long_poll);
            }
            let results = self
                .fetches
                .next(wait.saturating_sub(started_at.elapsed()).clamp(BACKOFF, CHECK_INTERVAL))
                .await;
            self.check_permissions()?;
            let is_throttled = !self.caller.fetch_throttle_time().is_zero();
            let has_advanced = !is_throttled && self.add_results(results, &mut response).await;
            is_long_poll = !is_throttled && !has_advanced;

            let has_enough = response.is_full || (response.records > 0 && response.bytes >= bytes_min);
            let is_busy = (has_advanced || self.fetches.is_response_imminent())
                && started_at.elapsed() < FIRST_FETCH_MAX;
            let is_interrupted =
                !self.registration.requests.is_empty() && started_at.elapsed() >= CHECK_INTERVAL;
            let is_over = (started_at.elapsed() >= wait || is_interrupted) && !is_busy;
            if has_enough
                || is_over
                || !reply.is_awaited()
                || self.registration.is_lost()
                || self.gateway.is_stopping()
            {
                break;
            }
            match self.progress.error() {
                Some(error) if !error.is_retriable() && !is_busy => break,
                Some(_) => sleep(BACKOFF).await,
                None => {}
            }
        }
        self.registration.require_ownership().await?;
        // Report the error, because an empty list would imply that no records exist.
        let is_outside = self.source.is_subscription() && !self.coordinator.has_joined();
        let error = if is_outside { group_error } else { self.progress.error().cloned() };
        match error {
            Some(error) if response.records == 0 => {
                // No record is staged, and aborted ones need not be read again.
                self.progress.mark_delivered();
                self.progress.take_non_retriable_error();
                Err(error)
            }
            _ => Ok(response),
        }
    }

    async fn start_poll(&mut self) -> Result<(), RestApiError> {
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
        if let Err(error) = self.commit_automatically().await {
            tracing::debug!(%error, "the next poll repeats an automatic commit");
        }
        // Report the error now, or the records of other partitions could hide it indefinitely.
        if let Some(error) = self.progress.take_non_retriable_error() {
            return Err(error);
        }
        if !self.progress.is_ready() {
            self.heartbeat_due = Instant::now();
        }
        self.fetches.discard_results();
        Ok(())
    }

    /// Returns the fetch size. It follows the poll's limits, because surplus records are discarded.
    fn bytes_to_read(&self, response: &PollResponse) -> usize {
        let for_records = self.settings.poll_records_max.saturating_mul(RECORD_BYTES_USUAL);
        // A decoded record takes more than its key and its value.
        for_records.min(response.bytes_max.saturating_mul(2)).clamp(RECORD_BYTES_USUAL, DECODED_BYTES_MAX)
    }

    fn check_permissions(&self) -> Result<(), RestApiError> {
        self.creator.check_user_exists(&self.gateway)?;
        check_group(&self.caller, &self.registration.id.group)?;
        self.source.check(&self.caller)
    }

    fn start_fetches(&mut self, bytes_max: usize, is_long_poll: bool) {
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
            let plan =
                FetchPlan { leader, partitions, isolation: self.settings.isolation, bytes_max, is_long_poll };
            self.fetches.begin(self.gateway.clone(), self.caller.clone(), plan);
        }
    }

    /// Adds fetched records to the response. Returns whether a position has changed, in which case another fetch
    /// may return more immediately.
    async fn add_results(&mut self, mut results: FetchResults, response: &mut PollResponse) -> bool {
        let image = self.gateway.node.image();
        let mut has_advanced = false;
        for (at, position) in self.progress.fetch_order() {
            let Some((requested, data)) = results.partitions.remove(&at) else { continue };
            let Some(named) = name_of(&image, at).filter(|named| may_read(&self.caller, &named.topic)) else {
                continue;
            };
            if !fencing::is_fetch_current(requested, position) || response.is_full {
                continue;
            }
            let records_before = response.records;
            let taken = match data {
                Ok(data) => self.add_partition(at, &named, position, data, response).await,
                Err(error) => Err(error),
            };
            if response.records > records_before {
                self.consumed_topic_ids.record(&image, &named, at.topic_id);
            }
            self.progress.set_error(at, taken.err());
            has_advanced |= self.progress.partitions()[&at].fetch_position() != Some(position);
        }
        // The decoded records have been dropped, so this call usually releases memory.
        response.is_full |= response.count_memory(0).is_err() && response.records > 0;
        has_advanced
    }

    async fn add_partition(
        &mut self,
        at: TopicPartition,
        named: &NamedPartition,
        position: Position,
        data: PartitionData,
        response: &mut PollResponse,
    ) -> Result<(), RestApiError> {
        match data.error_code {
            ErrorCode::None => {}
            // The leader also returns this error for an unknown epoch, such as one of another cluster.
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
                let reason = format!(
                    "they are damaged, or missing from the object store. \
                     If an operator restores them, polls continue without a loss. \
                     The next readable offset is {}",
                    data.readable_from
                );
                return Err(unreadable(named, position.offset, &reason));
            }
            code => return Err(unavailable(format!("The leader of {named} has returned {code}"))),
        }
        let diverging_end = Offset(data.diverging_epoch.end_offset);
        if let Some(earlier) = fencing::position_after_divergence(position, diverging_end) {
            self.progress.stage(at, None, earlier);
            return Ok(());
        }
        if data.records.as_ref().is_none_or(Bytes::is_empty) {
            return Ok(());
        }
        let bytes_max = self.bytes_to_read(response);
        response.count_memory(bytes_max)?;
        let Some(cursor) = self.progress.partition_mut(at) else { return Ok(()) };
        let is_huge = cursor.huge_fetch_offset == Some(position.offset);
        let acquire = || try_permit(&self.gateway.instances.huge_reading).ok_or_else(no_permit_error);
        let permit = is_huge.then(acquire).transpose()?;
        match decode(&self.gateway, &self.caller, data, position, bytes_max, permit).await {
            Ok(decoded) => self.add_records(at, named, decoded, response).await,
            Err(DecodeError::NoPermit) => {
                cursor.huge_fetch_offset = Some(position.offset);
                Err(no_permit_error())
            }
            Err(DecodeError::Malformed(error)) => Err(unreadable(named, position.offset, &error.to_string())),
            Err(DecodeError::Failed(error)) => Err(error),
        }
    }

    async fn add_records(
        &mut self,
        at: TopicPartition,
        named: &NamedPartition,
        decoded: DecodedRecords,
        response: &mut PollResponse,
    ) -> Result<(), RestApiError> {
        response.permit = response.permit.take().or(decoded.permit);
        // Reserve memory for the records and for their JSON.
        let needed = 3 * decoded.records.iter().map(|(record, _)| memory_size(record)).sum::<usize>();
        response.count_memory(needed)?;
        for (record, next) in &decoded.records {
            let bytes =
                record.key.as_ref().map_or(0, Bytes::len) + record.value.as_ref().map_or(0, Bytes::len);
            // The first record goes out whatever its size, or it would block its partition.
            response.is_full |= response.records > 0 && response.bytes + bytes > response.bytes_max;
            if response.is_full {
                return Ok(());
            }
            let before = response.json.len();
            if response.records > 0 {
                response.json.push(b',');
            }
            let rendered = append_json(
                &self.gateway,
                &self.caller,
                self.settings.render_mode,
                named,
                record,
                &mut response.json,
            )
            .await;
            rendered.inspect_err(|_| response.json.truncate(before))?;
            response.records += 1;
            response.bytes += bytes;
            response.is_full = response.records >= self.settings.poll_records_max
                || response.json.len() >= RESPONSE_BYTES_MAX;
            self.progress.stage(at, Some(record.offset), *next);
            if before / YIELD_BYTES != response.json.len() / YIELD_BYTES {
                tokio::task::yield_now().await;
            }
        }
        self.progress.stage(at, None, decoded.end);
        Ok(())
    }
}

impl PollResponse {
    fn count_memory(&mut self, decoded_bytes: usize) -> Result<(), RestApiError> {
        self.memory.resize((self.json.len() + decoded_bytes).min(CHARGE_BYTES_MAX))
    }
}

pub(super) const fn without_epoch(offset: Offset) -> Position {
    Position { offset, leader_epoch: LeaderEpoch::NONE }
}
