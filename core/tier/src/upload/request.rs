//! Explicit upload requests, such as those of an on-demand backup, and the reasons why a replica may fulfil one
//! only partially.

use super::damage::{first_lost_range, is_upload_blocked_by_damage};
use super::{LocalLog, RepairState, first_offset_to_upload};
use highwater_core::ids::Offset;
use highwater_core::replica::Replica;
use highwater_core::time::Instant;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// How long writes stay blocked after the time limit of a final backup, so that the deletion can take effect.
const DELETION_TIME_MAX: Duration = Duration::from_secs(10);

/// An explicit request to upload a partition's records now. The requester polls [`UploadRequest::is_satisfied`]
/// for completion.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct UploadRequest {
    /// The offset before which all records must be in the store.
    pub until: Offset,
    /// Whether an open transaction starts at `until` and prevents the upload of later replicated records.
    pub is_blocked_by_transaction: bool,
    /// Whether a [repair](super::RepairRequest) accompanies this request.
    pub includes_repair: bool,
}

/// The reason why a replica fulfilled an upload request only partially.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum UploadShortfall {
    /// Some records were not uploaded, because they follow the start of an open transaction.
    OpenTransaction,
    /// Some objects were not replaced, because their records are not on the local disk.
    DiskLacksRecords,
    /// Some records were not uploaded, because they follow damaged records that another replica may have. A
    /// controller of an older release cannot decode this, and keeps waiting for the upload.
    DamagedRecords,
}

impl UploadRequest {
    /// Creates a request for all records that the replica can upload now, which are those before its last
    /// stable offset.
    pub fn for_stable_records(replica: &Replica) -> Self {
        let until = replica.last_stable_offset();
        Self { until, is_blocked_by_transaction: until < replica.high_watermark(), ..Self::default() }
    }

    /// Returns whether the replica has done all that it can for this request: the requested records are
    /// uploaded and the repair is complete, the repair is impossible because the local disk lacks records, or
    /// damaged records block the upload. Always `true` if the replica is not the leader.
    pub fn is_satisfied(&self, replica: &Replica, log: &dyn LocalLog, repair: RepairState) -> bool {
        if replica.leader_epoch().is_none() {
            return true;
        }
        if self.includes_repair && repair != RepairState::Complete {
            // New records may be impossible to append to a broken manifest, so the request does not wait for
            // them.
            return repair == RepairState::DiskLacksRecords;
        }
        let from = first_offset_to_upload(replica);
        from >= self.until
            || log.bytes_from(from) <= log.bytes_from(self.until)
            || self.is_blocked_by_damage(replica)
    }

    /// Returns the reason why a satisfied request was fulfilled only partially, or `None` if no such reason is
    /// known. Only a leader reports an incomplete repair, so on another replica `None` does not
    /// prove success.
    pub fn shortfall(&self, replica: &Replica, repair: RepairState) -> Option<UploadShortfall> {
        if self.includes_repair && repair == RepairState::DiskLacksRecords {
            Some(UploadShortfall::DiskLacksRecords)
        } else if self.is_blocked_by_damage(replica) {
            Some(UploadShortfall::DamagedRecords)
        } else {
            self.is_blocked_by_transaction.then_some(UploadShortfall::OpenTransaction)
        }
    }

    fn is_blocked_by_damage(&self, replica: &Replica) -> bool {
        first_offset_to_upload(replica) < self.until && is_upload_blocked_by_damage(replica)
    }
}

/// The last upload of a partition before its topic is deleted. The caller blocks writes, and requests the upload once
/// the records that the leader had already accepted can be uploaded.
#[derive(Clone, Copy, Debug)]
pub struct FinalUpload {
    /// The end of the accepted records, including appends in flight.
    end: Offset,
    /// The time after which the upload no longer waits for open transactions. A transaction that has more records
    /// to write cannot commit while writes are blocked.
    transactions_deadline: Instant,
    /// The time until which the replica must reject records.
    pub writes_blocked_until: Instant,
}

impl FinalUpload {
    /// Plans the upload for a backup that starts `now` and takes at most `time_limit`.
    pub fn new(replica: &Replica, now: Instant, time_limit: Duration) -> Self {
        Self {
            end: replica.next_offset(),
            transactions_deadline: now + time_limit / 5,
            writes_blocked_until: now + time_limit + DELETION_TIME_MAX,
        }
    }

    /// Returns whether the accepted records are replicated, and their transactions have ended or run out of time.
    /// Always `true` if the replica is not the leader.
    pub fn is_due(&self, replica: &Replica, now: Instant) -> bool {
        let reached = if now < self.transactions_deadline {
            replica.last_stable_offset()
        } else {
            replica.high_watermark()
        };
        replica.leader_epoch().is_none() || reached >= self.end
    }
}

/// Returns whether the local log contains every record that the store should contain, so that a full re-upload
/// would lose nothing.
pub(super) fn has_all_uploaded_records(replica: &Replica) -> bool {
    replica.log_start() == replica.local_start()
        && !has_lost_uploaded_records_from(replica, replica.log_start())
}

/// Returns whether the local disk has lost records at or after `from` that were already uploaded.
pub(super) fn has_lost_uploaded_records_from(replica: &Replica, from: Offset) -> bool {
    first_lost_range(replica, from).is_some_and(|lost| lost.first < replica.pointer().end)
}
