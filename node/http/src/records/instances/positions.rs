//! Resolves an instance's positions from committed offsets, `auto.offset.reset` and seek requests.

use super::fetches::Fetches;
use super::instance::{BoxedResult, Instance};
use super::poll::without_epoch;
use super::source::{name_of, resolve};
use super::{client_options, unavailable};
use crate::records::Client;
use highwater_client::{Lane, Position, offsets};
use highwater_core::ids::{Offset, TopicPartition};
use highwater_core::sorted::SortedMap;
use highwater_core::time::Timestamp;
use highwater_rest::instances::{NamedPartition, OffsetReset, SeekTarget};
use highwater_rest::{RestApiError, RestErrorCode};
use std::time::Duration;
use tokio::time::{Instant, timeout};

/// How long a seek waits for the log ends against which it checks its offsets.
const END_LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);

/// Partitions, grouped by the timestamp for their ListOffsets request.
type Lookups = SortedMap<Timestamp, Vec<TopicPartition>>;
/// The ListOffsets result of each partition.
type Listed = SortedMap<TopicPartition, Result<Position, RestApiError>>;

impl Instance {
    /// Resolves the missing positions. A partition whose lookup fails stores the error, and does not block the
    /// others.
    pub(super) async fn find_positions(&mut self) -> Result<(), RestApiError> {
        let image = self.gateway.node.image();
        let mut unresolved = Vec::from_iter(self.progress.partitions().keys().copied());
        unresolved
            .retain(|at| self.progress.partitions()[at].needs_position() && image.partition(*at).is_some());
        let now = self.gateway.node.clock().timestamp();
        let mut overdue = SortedMap::new();
        let committed = self.coordinator.committed(&unresolved).await;
        let mut lookups = Lookups::new();
        for at in unresolved {
            let Some((cursor, named)) = self.progress.partition_mut(at).zip(name_of(&image, at)) else {
                continue;
            };
            if let Some(since) = cursor.lookup_started_at {
                overdue.insert(at, since);
            } else if !cursor.is_out_of_range {
                cursor.lookup_started_at = Some(now);
            }
            // All records of a partition that was created later are newer than the subscription.
            let is_new = !cursor.is_out_of_range && self.image_at_start.partition(at).is_none();
            match (committed.as_ref().map(|offsets| offsets.get(&at)), self.settings.reset) {
                (Err(error), _) => cursor.error = Some(error.clone()),
                (Ok(Some((position, _))), _) if !cursor.is_out_of_range => {
                    cursor.seek(*position);
                    cursor.record_commit(position.offset);
                }
                (_, OffsetReset::None) => cursor.error = Some(no_position(&named, cursor.is_out_of_range)),
                (_, OffsetReset::Latest) if !is_new => lookups.entry(offsets::LATEST).or_default().push(at),
                _ => lookups.entry(offsets::EARLIEST).or_default().push(at),
            }
        }
        let begins_at_end = lookups.contains_key(&offsets::LATEST);
        for (time, partitions) in lookups {
            let mut listed = self.list_offsets(&self.gateway.instances.client, &partitions, time).await?;
            if time == offsets::LATEST {
                self.backdate(&mut listed, &overdue).await?;
            }
            for (at, found) in listed {
                let Some(cursor) = self.progress.partition_mut(at) else { continue };
                if let (true, Ok(Position { offset, .. }), Some(named)) =
                    (cursor.is_out_of_range, &found, name_of(&image, at))
                {
                    tracing::info!(
                        group = self.registration.id.group,
                        instance = self.registration.id.name,
                        "a consumer instance was outside of {named}, and auto.offset.reset moves it to offset {offset}"
                    );
                }
                match found {
                    Ok(position) => cursor.seek(position),
                    Err(error) => cursor.error = Some(error),
                }
            }
        }
        if begins_at_end {
            // Otherwise a successor would begin at a later end, and skip what this instance has not finished.
            self.commit_automatically().await?;
        }
        committed.map(drop)
    }

    /// Moves each delayed lookup of the log end back to the time of its first attempt, if the partition has a
    /// record that recent. The instance would otherwise skip the records that were produced during the delay.
    async fn backdate(
        &self,
        ends: &mut Listed,
        overdue: &SortedMap<TopicPartition, Timestamp>,
    ) -> Result<(), RestApiError> {
        let mut lookups = Lookups::new();
        for (at, since) in overdue.iter().filter(|(at, _)| ends.get(*at).is_some_and(Result::is_ok)) {
            lookups.entry(*since).or_default().push(*at);
        }
        for (since, partitions) in lookups {
            let client = self.gateway.new_client(client_options());
            let mut earlier = self.list_offsets(&client, &partitions, since).await?;
            earlier.retain(|_, found| !matches!(found, Ok(Position { offset: Offset(..0), .. })));
            ends.extend(earlier);
        }
        Ok(())
    }

    /// Seeks in all partitions that the instance reads. Fails if there are none.
    pub(super) async fn seek_all(&mut self, target: SeekTarget) -> Result<(), RestApiError> {
        let targets = Vec::from_iter(self.assignment().into_iter().map(|named| (named, target)));
        if targets.is_empty() {
            let message = "No position was changed, because this instance has no partitions. Subscribe or assign \
                           partitions, and try again when GET /assignments lists them.";
            return Err(RestApiError::new(RestErrorCode::IllegalState, message));
        }
        self.seek(&targets).await
    }

    /// Seeks in all listed partitions, or in none if any lookup fails.
    pub(super) async fn seek(
        &mut self,
        targets: &[(NamedPartition, SeekTarget)],
    ) -> Result<(), RestApiError> {
        let mut found = Vec::new();
        let mut lookups = Lookups::new();
        for (named, target) in targets {
            let at = self.require_assigned(named).await?;
            match *target {
                SeekTarget::Offset(offset) => found.push((at, without_epoch(offset))),
                SeekTarget::Time(time) => lookups.entry(time).or_default().push(at),
                SeekTarget::Beginning => lookups.entry(offsets::EARLIEST).or_default().push(at),
                SeekTarget::End => lookups.entry(offsets::LATEST).or_default().push(at),
            }
        }
        let unverified = self.unverified_offsets(&found).await;
        // A search by time may wait for an object store, so it shares no connection.
        let client = self.gateway.new_client(client_options());
        // LATEST is negative, so it comes after the times that may fall back to it.
        while let Some((time, partitions)) = lookups.pop_last() {
            for (at, position) in self.list_offsets(&client, &partitions, time).await? {
                match position? {
                    Position { offset: Offset(..0), .. } if time.0 >= 0 => {
                        lookups.entry(offsets::LATEST).or_default().push(at);
                    }
                    position => found.push((at, position)),
                }
            }
        }
        for (at, position) in found {
            if let Some(cursor) = self.progress.partition_mut(at) {
                cursor.seek(position);
                cursor.unverified_offset = unverified.get(&at).copied();
            }
        }
        self.fetches = Fetches::default();
        Ok(())
    }

    /// Returns the targets that automatic commits must omit, because the log is not known to reach them. A failed
    /// lookup does not fail the seek, which needs no leader.
    async fn unverified_offsets(
        &self,
        targets: &[(TopicPartition, Position)],
    ) -> SortedMap<TopicPartition, Offset> {
        if !self.settings.auto_commit || targets.is_empty() {
            return SortedMap::new();
        }
        let mut unverified: SortedMap<_, _> =
            targets.iter().map(|(at, target)| (*at, target.offset)).collect();
        let partitions = Vec::from_iter(unverified.keys().copied());
        let lookup = self.list_offsets(&self.gateway.instances.client, &partitions, offsets::LATEST);
        let wait_max = END_LOOKUP_TIMEOUT.min(self.gateway.settings.request_timeout / 2);
        if let Ok(Ok(ends)) = timeout(wait_max, lookup).await {
            unverified.retain(|at, offset| !matches!(ends.get(at), Some(Ok(end)) if *offset <= end.offset));
        }
        unverified
    }

    async fn require_assigned(&mut self, named: &NamedPartition) -> Result<TopicPartition, RestApiError> {
        self.caller.check_read(&named.topic)?;
        let at = resolve(&self.gateway.node.image(), named)?;
        if self.progress.partition_mut(at).is_none() {
            self.heartbeat_due = Instant::now();
            self.maintain_membership().await?;
        }
        if self.progress.partition_mut(at).is_some() {
            return Ok(at);
        }
        let message =
            format!("This instance does not read {named}. GET its /assignments to see what it reads.");
        Err(RestApiError::new(RestErrorCode::IllegalState, message))
    }

    fn list_offsets<'a>(
        &self,
        client: &'a Client,
        partitions: &[TopicPartition],
        time: Timestamp,
    ) -> BoxedResult<'a, Listed> {
        let image = self.gateway.node.image();
        let named = Vec::from_iter(partitions.iter().filter_map(|at| Some((*at, name_of(&image, *at)?))));
        let names = Vec::from_iter(
            named.iter().map(|(_, it)| Lane { topic: it.topic.as_str().into(), partition: it.index }),
        );
        let isolation = self.settings.isolation;
        Box::pin(async move {
            let mut listed = offsets::list_readable(client, &names, time, isolation).await;
            if !listed.as_ref().is_ok_and(|listed| listed.failed.is_none()) {
                // The client has forgotten the stale leaders by now.
                listed = offsets::list_readable(client, &names, time, isolation).await;
            }
            let listed =
                listed.map_err(|error| unavailable(format!("The leaders cannot be found: {error}")))?;
            let outcomes = named.into_iter().zip(&names).map(|((at, named), name)| {
                let position = listed
                    .offsets
                    .get(name)
                    .map(|found| Position { offset: found.offset, leader_epoch: found.leader_epoch });
                (
                    at,
                    position
                        .ok_or_else(|| unavailable(format!("No leader has returned the offsets of {named}"))),
                )
            });
            Ok(outcomes.collect())
        })
    }
}

fn no_position(named: &NamedPartition, is_out_of_range: bool) -> RestApiError {
    let reason = if is_out_of_range { "The position is outside of" } else { "The group has no offset for" };
    let message = format!(
        "{reason} {named}, and auto.offset.reset is none. POST to the instance's /positions to set one."
    );
    RestApiError::new(RestErrorCode::IllegalState, message)
}
