//! Selects the uploader's next job from the manifest pointer, the log and the settings.

use super::border::{BorderJob, InputJob};
use super::download::Download;
use super::expiry::{self, Expiry};
use super::pieces::{Upload, UploadPlan};
use super::proposal::{Author, Proposal};
use super::request::{has_all_uploaded_records, has_hole_from};
use super::{DISK_PAUSE, Job, Kind, Local, Pause, Rest, Wishes, first_pending};
use highwater_core::coordinator::internal_topics::SCHEMAS_TOPIC_ID;
use highwater_core::ids::{BrokerId, LeaderEpoch, Offset};
use highwater_core::planted;
use highwater_core::random::SplitMix64;
use highwater_core::replica::{HighWatermark, Input, Replica, Role, TierNeed};
use highwater_core::retention::{RetentionLimits, retention};
use highwater_core::tier::{Pointer, PointerKind};
use highwater_core::time::{Instant, Now};
use std::time::Duration;

/// The interval at which a leader polls records that are not stable yet. No event wakes the uploader when the
/// last stable offset advances.
const STABLE_PAUSE: Duration = Duration::from_secs(1);

/// Returns the first job that is due and not backing off. If there is none, the error holds the conditions on
/// which the uploader should run again.
pub(super) fn choose(
    now: Now,
    local: &Local<'_>,
    pauses: &[Pause; 4],
    wishes: Wishes,
    random: &mut SplitMix64,
) -> Result<(Kind, Box<dyn Job>), Rest> {
    let mut choice = Choice { now, local, wishes, rest: Rest::default() };
    if matches!(local.replica.role(), Role::Offline(_)) {
        return Err(choice.rest);
    }
    for kind in [Kind::Pointing, Kind::Following, Kind::Expiring, Kind::Uploading] {
        let job = match kind {
            Kind::Pointing => choice.pointing(),
            Kind::Following => choice.following(),
            Kind::Expiring => choice.expiring(random),
            Kind::Uploading => choice.uploading(random),
        };
        let Some(job) = job else { continue };
        let paused_until = pauses[kind as usize].until;
        if paused_until <= now.mono {
            return Ok((kind, job));
        }
        choice.look_again_at(paused_until);
    }
    Err(choice.rest)
}

/// Evaluates which jobs are due, and accumulates the conditions on which the uploader should run again.
struct Choice<'a> {
    now: Now,
    local: &'a Local<'a>,
    wishes: Wishes,
    rest: Rest,
}

impl Choice<'_> {
    fn look_again_at(&mut self, at: Instant) {
        self.rest.until = Some(self.rest.until.map_or(at, |until| until.min(at)));
    }

    fn look_again_soon(&mut self) {
        let pause = STABLE_PAUSE.min(self.local.rules.interval).max(DISK_PAUSE);
        self.look_again_at(self.now.mono + pause);
    }

    /// Returns the leader epoch if this replica leads and knows its high watermark. Schedules a poll while the
    /// high watermark is unknown.
    fn settled_epoch(&mut self) -> Option<LeaderEpoch> {
        let Role::Leader(leader) = self.local.replica.role() else { return None };
        if leader.high_watermark == HighWatermark::Unknown {
            self.look_again_soon();
            return None;
        }
        Some(leader.leader_epoch)
    }

    /// Returns a job for a pointer change that needs no new object, if such a change is due.
    fn pointing(&mut self) -> Option<Box<dyn Job>> {
        let Local { replica, rules, generation, .. } = *self.local;
        let (leader_epoch, pointer) = (replica.leader_epoch()?, *replica.pointer());
        let version = pointer.version + 1;
        let nothing = |kind, start| Pointer::empty(version, kind, start);
        let start = replica.log_start();
        let follows_start = rules.tiers || pointer.is_tiered() || pointer.has_records();
        // A node that cannot reach its store may be misconfigured. That must not cause a backup to be dropped.
        let drops_backup = pointer.has_records() && !rules.keeps_objects && generation.is_some();
        let next = match pointer.kind {
            PointerKind::Restoring if !self.can_do_without_store() => return None,
            PointerKind::Restoring => Pointer { version, kind: PointerKind::Saved, ..pointer },
            PointerKind::Tiered if rules.leaves_tier && self.can_do_without_store() => {
                nothing(PointerKind::Saved, replica.local_start())
            }
            PointerKind::Saved if drops_backup => nothing(PointerKind::Saved, start),
            kind if follows_start && start > pointer.start && start >= pointer.end => nothing(kind, start),
            _ if follows_start && start > pointer.start => Pointer { version, start, ..pointer },
            PointerKind::Saved if self.backup_can_become_tier() => {
                Pointer { version, kind: PointerKind::Tiered, ..pointer }
            }
            _ => return None,
        };
        Some(Box::new(Proposal::new(leader_epoch, next)))
    }

    /// Returns whether every replica that could be elected has caught up with the pointer. Until then, only the
    /// pointer prevents such a replica from assigning the stored offsets to different records.
    ///
    /// The high watermark cannot be used for this: a leader that has restarted its log knows it before any
    /// follower has fetched.
    fn can_do_without_store(&mut self) -> bool {
        let replica = self.local.replica;
        let Role::Leader(leader) = replica.role() else { return false };
        let needed = replica.pointer().end.min(leader.epoch_start);
        let is_there =
            |(broker, end): &(BrokerId, Offset)| *end >= needed && leader.maximal_isr().contains(broker);
        let have_all_come = leader.follower_ends().filter(is_there).count() + 1 == leader.maximal_isr().len();
        // If the ISR is below its minimum size, replicas outside the ISR may be elected.
        let can = have_all_come && leader.may_commit(replica.settings());
        if !can {
            self.look_again_soon();
        }
        can
    }

    /// Returns whether the existing backup can become the tiered log on which replicas rely. For a log that has
    /// been compacted, see [`UploadPlan::pointer_kind`].
    fn backup_can_become_tier(&mut self) -> bool {
        let Local { replica, rules, log, generation, .. } = *self.local;
        let pointer = replica.pointer();
        let is_wanted = rules.tiers && generation.is_some() && pointer.has_records();
        let ends_safely = !log.was_cleaned() || pointer.end == replica.last_stable_offset();
        let is_sound = replica.agrees_with_pointer() && !self.wishes.is_broken(pointer);
        is_wanted && is_sound && ends_safely && self.settled_epoch().is_some()
    }

    /// Returns a job that brings the replica in line with the pointer, if one is due.
    fn following(&self) -> Option<Box<dyn Job>> {
        let replica = self.local.replica;
        let pointer = *replica.pointer();
        match replica.tier_need() {
            Some(TierNeed::Border) => return Some(Box::new(BorderJob::new(replica, None))),
            // The records are lost in the store too. Only a restore waits for an operator to put the objects
            // back.
            Some(TierNeed::Batches(_))
                if pointer.kind == PointerKind::Saved && self.wishes.is_broken(&pointer) =>
            {
                let nothing = Input::Downloaded { batches: Vec::new(), is_last: true };
                return Some(Box::new(InputJob::new(replica, nothing)));
            }
            Some(TierNeed::Batches(_)) => return Some(Box::new(Download::new(replica))),
            None => {}
        }
        let joins_disk = pointer.is_tiered() && replica.local_start() <= pointer.end;
        if joins_disk && pointer.start.min(replica.high_watermark()) > replica.log_start() {
            // When the pointer arrived, the high watermark prevented the log start offset from advancing.
            return Some(Box::new(InputJob::new(replica, Input::Pointer(pointer))));
        }
        let before = self.local_cut()?;
        if replica.border_end().is_some_and(|end| end >= before) {
            return Some(Box::new(InputJob::new(replica, Input::DeleteLocal { before })));
        }
        Some(Box::new(BorderJob::new(replica, Some(before))))
    }

    /// Returns the offset before which local retention allows uploaded segments to be deleted, or `None` if no
    /// segment can be deleted.
    fn local_cut(&self) -> Option<Offset> {
        let Local { replica, rules, log, ageing_time, is_disk_short, .. } = *self.local;
        let (pointer, mut limits) = (replica.pointer(), rules.local_retention?);
        if !pointer.is_tiered() || !pointer.has_records() || !replica.agrees_with_pointer() {
            return None;
        }
        if self.wishes.is_broken(pointer) {
            return None;
        }
        if is_disk_short {
            // Delete every uploaded segment except the active one.
            limits.size_bytes_max = Some(1);
        }
        let bound = pointer.end.min(replica.high_watermark());
        let cut = retention(&log.segments(), replica.local_start(), bound, ageing_time, limits)?.log_start;
        (cut > replica.local_start()).then_some(cut)
    }

    fn author(&mut self, random: &mut SplitMix64) -> Option<Author> {
        let Local { replica, generation, metadata_offset, .. } = *self.local;
        let generation = generation.filter(|_| replica.pointer().kind != PointerKind::Restoring)?;
        let leader_epoch = self.settled_epoch()?;
        Some(Author::new(replica, generation, leader_epoch, metadata_offset, random.next_u64()))
    }

    fn expiring(&mut self, random: &mut SplitMix64) -> Option<Box<dyn Job>> {
        self.local.replica.leader_epoch()?;
        let limits = expiry::Limits::of(self.local)?;
        if !limits.expire_oldest(self.local.replica.pointer()) {
            return None;
        }
        Some(Box::new(Expiry::new(self.author(random)?, limits)))
    }

    fn uploading(&mut self, random: &mut SplitMix64) -> Option<Box<dyn Job>> {
        let Local { replica, rules, log, .. } = *self.local;
        let pointer = *replica.pointer();
        if !rules.uploads {
            return None;
        }
        let author = self.author(random)?;
        let until = planted!(UploadBelowStable, replica.high_watermark(), replica.last_stable_offset());
        let has_all_records = has_all_uploaded_records(replica) || self.wishes.gives_up_cold;
        let repairs =
            self.wishes.is_broken(&pointer) && has_all_records && until >= pointer.end.min(replica.log_end());
        if repairs || (pointer.has_records() && !pointer.is_tiered() && self.backup_is_outdated()) {
            let mut plan = UploadPlan::anew(self.local, until);
            plan.keeps_uploaded = repairs && !self.wishes.gives_up_cold;
            return Some(Box::new(Upload::new(self.now, self.local, author, plan)));
        }
        let (from, until) = (first_pending(replica), until.min(self.lag_bound().max(self.wishes.until)));
        if pointer.has_records() && from != pointer.end {
            // The log start offset has passed the pointer's end, so the pointer must be updated first.
            return None;
        }
        let ready_bytes =
            if from < until { log.bytes_from(from).saturating_sub(log.bytes_from(until)) } else { 0 };
        if !self.is_upload_due(from, until, ready_bytes) {
            return None;
        }
        let plan = UploadPlan::onwards(self.local, from, until);
        Some(Box::new(Upload::new(self.now, self.local, author, plan)))
    }

    /// Returns whether the backup must be rewritten: it has diverged from the log, or is more than twice as
    /// large as the same range after compaction.
    fn backup_is_outdated(&self) -> bool {
        let Local { replica, log, .. } = *self.local;
        let pointer = replica.pointer();
        if !replica.agrees_with_pointer() {
            // The epoch of the last uploaded record may have been lost with that record. The backup is then the
            // only copy.
            return !has_hole_from(replica, pointer.end.plus(-1));
        }
        if has_hole_from(replica, replica.log_start()) {
            return false;
        }
        // Chunks before the start offset would distort the comparison, so wait until expiry has removed them.
        let has_expired_piece = pointer.oldest.end <= pointer.start;
        let kept_bytes = || log.bytes_from(replica.local_start()).saturating_sub(log.bytes_from(pointer.end));
        log.was_cleaned() && !has_expired_piece && pointer.bytes > 2 * kept_bytes()
    }

    /// Returns the offset up to which `remote.copy.lag.*` allows records to be uploaded.
    fn lag_bound(&self) -> Offset {
        let Local { replica, rules, log, ageing_time, is_disk_short, .. } = *self.local;
        let is_held_back = |_: &RetentionLimits| !is_disk_short && !log.was_cleaned();
        let Some(limits) = rules.copy_lag.filter(is_held_back) else { return replica.next_offset() };
        let (start, bound) = (replica.local_start(), replica.high_watermark());
        retention(&log.segments(), start, bound, ageing_time, limits).map_or(start, |cut| cut.log_start)
    }

    /// Returns whether to upload now: the records fill a chunk, their segment is closed, the upload interval
    /// has elapsed, or a request, the copy lag or local retention calls for it. Otherwise schedules the next
    /// wakeup.
    fn is_upload_due(&mut self, from: Offset, until: Offset, ready_bytes: u64) -> bool {
        let Local { replica, rules, log, .. } = *self.local;
        let piece_bytes = rules.piece_bytes as u64;
        if ready_bytes == 0 {
            if from < replica.log_end() && rules.copy_lag.is_none() {
                self.look_again_soon();
                self.rest.after_bytes = Some(piece_bytes);
            } else if rules.copy_lag.is_none() {
                self.rest.after_bytes = Some(1);
            }
            return false;
        }
        // The active segment starts where the last closed segment ends.
        let finished_end = log.segments().last().map_or(from, |active| active.base_offset);
        // Upload schemas without delay, because a restored record cannot be read without its schema.
        let has_schemas = replica.partition().topic_id == SCHEMAS_TOPIC_ID;
        let interval = if has_schemas { Duration::ZERO } else { rules.interval };
        let waits_for = time_to_upload(replica, interval, self.now);
        let has_finished_segment = from < finished_end && finished_end <= until;
        let is_released =
            rules.copy_lag.is_some() || from < self.wishes.until || self.is_wanted_off_the_disk(from);
        if ready_bytes >= piece_bytes || has_finished_segment || waits_for.is_zero() || is_released {
            return true;
        }
        self.look_again_at(self.now.mono + waits_for);
        if finished_end > until {
            self.look_again_soon();
        }
        // The last stable offset trails the log end, so using the exact remainder would wake the uploader for
        // every batch.
        self.rest.after_bytes = Some((piece_bytes - ready_bytes).max(piece_bytes / 8));
        false
    }

    /// Returns whether local retention would delete records at or after `from` if they were uploaded.
    fn is_wanted_off_the_disk(&self, from: Offset) -> bool {
        let Local { replica, rules, log, ageing_time, .. } = *self.local;
        let Some(limits) = rules.local_retention else { return false };
        let (start, bound) = (replica.local_start(), replica.last_stable_offset());
        retention(&log.segments(), start, bound, ageing_time, limits).is_some_and(|cut| cut.log_start > from)
    }
}

/// Returns how much longer new records wait to be batched into a chunk. The pointer stores the time of the last
/// upload, so a new leader does not restart the interval.
fn time_to_upload(replica: &Replica, interval: Duration, now: Now) -> Duration {
    let pointer = replica.pointer();
    if !pointer.has_records() {
        return Duration::ZERO;
    }
    // A clock that was set back must not delay the upload.
    let since = u64::try_from(now.wall.ms_since(pointer.uploaded_at)).map_or(interval, Duration::from_millis);
    interval.saturating_sub(since)
}
