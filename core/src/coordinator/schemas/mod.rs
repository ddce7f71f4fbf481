//! The schema registry's state: schemas by id, and subjects with their versions, settings and modes.
//!
//! One [`SchemaCoordinator`] runs on the only partition of `__schemas`. It does not parse schemas: it treats a
//! schema as a type, a text and references. A broker registers a schema with optimistic concurrency control:
//!
//! - The broker sends `Read` and receives a [`CatalogSnapshot`].
//! - The broker parses the schema and checks its compatibility, without holding a lock.
//! - The broker sends `Write` with a [`SchemaChange`], which includes the [`RegistrationBasis`] of the check.
//! - The coordinator appends the records. If the basis has changed, it rejects the change as `Stale`, and the
//!   broker starts again.
//!
//! A snapshot contains the entire [`Catalog`], whose clone costs only a few reference counts, so no lookup or
//! listing runs under the lock that protects the coordinator and its partition.

mod catalog;
mod change;
mod losses;
mod records;
mod similarity;
mod subject;
mod values;

pub use catalog::{Catalog, CatalogCounts, RegistrationBasis, SchemaUse, SubjectVersions};
pub use change::{SchemaChange, SchemaChangeOutcome, SchemaRegistration, SchemaRejection};
pub use losses::{IDS_PER_LOSS, epoch_after_loss, epoch_in_unreserved_range};
pub use records::is_permanent_deletion;
pub use subject::{HELPER_SUBJECT_PREFIX, InvalidSubject, SUBJECT_BYTES_MAX, SchemaId, Subject};
pub use values::{
    Compatibility, ExportedVersion, RegistryMode, SchemaReference, StoredSchema, SubjectSettings,
    SubjectVersion,
};

use std::convert::Infallible;

use highwater_protocol::ErrorCode;

use super::request::coordinator_requests;
use super::{Coordinator, CoordinatorLogEntry, CoordinatorPlan, CoordinatorRecord, ReplayError, batch_bytes};
use crate::guard;
use crate::ids::Token;
use crate::time::Now;

/// A snapshot of the schema registry's committed state.
#[derive(Clone, Debug, PartialEq)]
pub struct CatalogSnapshot {
    /// The schemas, subjects, settings and modes at the time of the read.
    pub catalog: Catalog,
    /// Whether the snapshot is known to include every acknowledged change. If not, it can still resolve schema
    /// ids, but cannot prove that something is absent or is the latest version.
    pub is_current: bool,
}

coordinator_requests! {
    SchemaCoordinator: SchemaRequest -> SchemaReply;
    /// Reads the registry's committed state. `holds_lease` is `true` if the coordinator's broker holds its
    /// lease from the controller, and so cannot have been replaced as leader. Otherwise the snapshot is marked
    /// as possibly stale.
    Read(holds_lease: bool) -> Result<CatalogSnapshot, ErrorCode>;
    /// Applies a change to the registry. The reply is sent once the change is committed.
    Write(change: SchemaChange) -> Result<SchemaChangeOutcome, SchemaRejection>;
}

/// The coordinator that stores the schema registry's state in `__schemas`.
#[derive(Debug)]
pub struct SchemaCoordinator {
    append_bytes_max: usize,
}

impl SchemaCoordinator {
    /// Creates a coordinator for a topic that accepts batches of up to `append_bytes_max` bytes.
    pub const fn new(append_bytes_max: usize) -> Self {
        Self { append_bytes_max }
    }

    fn write(
        &self,
        now: Now,
        catalog: &Catalog,
        change: SchemaChange,
        plan: &mut CoordinatorPlan<Self>,
    ) -> Result<SchemaChangeOutcome, SchemaRejection> {
        let (records, outcome) = change.decide(catalog, now.wall, losses::first_id(plan.epoch()))?;
        if records.iter().any(|record| batch_bytes([record]) > self.append_bytes_max) {
            return Err(SchemaRejection::TooLarge(self.append_bytes_max));
        }
        for record in records {
            plan.append(record);
        }
        Ok(outcome)
    }
}

impl Coordinator for SchemaCoordinator {
    type Durable = Catalog;
    type Volatile = ();
    type Request = SchemaRequest;
    type Reply = SchemaReply;
    type Timer = Infallible;
    type Event = Infallible;

    fn owns_record_type(record_type: i16) -> bool {
        records::TYPES.contains(&record_type)
    }

    fn replay(
        catalog: &mut Catalog,
        logged: CoordinatorLogEntry<&CoordinatorRecord>,
    ) -> Result<(), ReplayError> {
        match logged {
            CoordinatorLogEntry::Record(record, _) => records::replay(catalog, record),
            CoordinatorLogEntry::Marker(..) => Ok(()),
        }
    }

    fn start(&self, _: Now, _: &Catalog, _: &mut CoordinatorPlan<Self>) {}

    fn plan(
        &self,
        now: Now,
        (): &mut (),
        catalog: &Catalog,
        token: Token,
        request: SchemaRequest,
        plan: &mut CoordinatorPlan<Self>,
    ) {
        let reply = match request {
            SchemaRequest::Read(holds_lease) => {
                // Without its lease, this leader may have been replaced, and may lack changes that its
                // successor acknowledged.
                let is_current = guard!(SchemaLease, holds_lease);
                SchemaReply::Read(Ok(CatalogSnapshot { catalog: catalog.clone(), is_current }))
            }
            SchemaRequest::Write(change) => SchemaReply::Write(self.write(now, catalog, change, plan)),
        };
        // Rejections also wait for the commit, because they may depend on a change that never commits.
        plan.reply_after_commit(token, reply);
    }

    fn plan_timeout(
        &self,
        _: Now,
        (): &mut (),
        _: &Catalog,
        timer: Infallible,
        _: &mut CoordinatorPlan<Self>,
    ) {
        match timer {}
    }

    fn abandon((): (), _: ErrorCode) -> Vec<(Token, SchemaReply)> {
        Vec::new()
    }

    fn reject(request: SchemaRequest, error: ErrorCode) -> SchemaReply {
        match request {
            SchemaRequest::Read(_) => SchemaReply::Read(Err(error)),
            SchemaRequest::Write(_) => SchemaReply::Write(Err(SchemaRejection::Unavailable(error))),
        }
    }

    fn fail(reply: SchemaReply, error: ErrorCode) -> SchemaReply {
        match reply {
            SchemaReply::Read(_) => SchemaReply::Read(Err(error)),
            SchemaReply::Write(Ok(_)) => SchemaReply::Write(Err(SchemaRejection::Unconfirmed(error))),
            SchemaReply::Write(Err(_)) => SchemaReply::Write(Err(SchemaRejection::Unavailable(error))),
        }
    }

    fn assert_invariants(&self, (): &(), catalog: &Catalog) {
        catalog.assert_invariants();
    }
}
