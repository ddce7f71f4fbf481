//! The schema registry's state: schemas by id, and subjects with their versions, settings and modes.
//!
//! ```text
//!  Read ─▶ Snapshot ─▶ the broker parses and compares, without a lock ─▶ Write(Change with its Basis) ─▶ records
//!    ▲                                                                         │
//!    └──────────────────────── Stale, if the basis has changed ◀───────────────┘
//! ```
//!
//! One [`SchemaCoordinator`] runs on the only partition of `__schemas`. It knows no schema language: a schema is a kind, a text
//! and references. It hands out its whole [`Catalog`], whose copy costs a few reference counts, so no look-up or listing runs under
//! the cell's lock.

mod catalog;
mod change;
mod likeness;
mod losses;
mod records;
mod subject;
mod values;

pub use catalog::{Basis, Catalog, Counts, Use, Versions};
pub use change::{Change, Changed, Registration, SchemaRefusal};
pub use losses::{IDS_PER_LOSS, epoch_after_loss};
pub use subject::{InvalidSubject, SUBJECT_BYTES_MAX, SchemaId, Subject};
pub use values::{Compatibility, Mode, Reference, Settings, StoredSchema, Version};

use std::convert::Infallible;

use highwater_protocol::ErrorCode;

use super::question::questions;
use super::{Coordinator, Logged, Plan, Record, ReplayError, batch_bytes};
use crate::guard;
use crate::ids::Token;
use crate::time::Now;

/// The committed state of the registry.
#[derive(Clone, Debug, PartialEq)]
pub struct Snapshot {
    /// The state.
    pub catalog: Catalog,
    /// Whether it has every acknowledged change. If not, it still tells what an id means, but not what is missing or latest.
    pub is_current: bool,
}

questions! {
    SchemaCoordinator: SchemaRequest -> SchemaReply;
    /// Asks for the committed state, and says whether the broker holds its lease.
    Read(holds_lease: bool) -> Result<Snapshot, ErrorCode>;
    /// Changes the state. The answer waits until the change is committed.
    Write(change: Change) -> Result<Changed, SchemaRefusal>;
}

/// Keeps the registry's state in `__schemas`.
#[derive(Debug)]
pub struct SchemaCoordinator {
    append_bytes_max: usize,
}

impl SchemaCoordinator {
    /// A coordinator whose topic takes batches of so many bytes.
    pub const fn new(append_bytes_max: usize) -> Self {
        Self { append_bytes_max }
    }

    fn write(
        &self,
        now: Now,
        catalog: &Catalog,
        change: Change,
        plan: &mut Plan<Self>,
    ) -> Result<Changed, SchemaRefusal> {
        let (records, changed) = change.decide(catalog, now.wall, losses::first_id(plan.epoch()))?;
        if records.iter().any(|record| batch_bytes([record]) > self.append_bytes_max) {
            return Err(SchemaRefusal::TooLarge(self.append_bytes_max));
        }
        for record in records {
            plan.append(record);
        }
        Ok(changed)
    }
}

impl Coordinator for SchemaCoordinator {
    type Durable = Catalog;
    type Volatile = ();
    type Request = SchemaRequest;
    type Reply = SchemaReply;
    type Timer = Infallible;
    type Event = Infallible;

    fn is_own(record_type: i16) -> bool {
        records::TYPES.contains(&record_type)
    }

    fn replay(catalog: &mut Catalog, logged: Logged<&Record>) -> Result<(), ReplayError> {
        match logged {
            Logged::Record(record, _) => records::replay(catalog, record),
            Logged::Marker(..) => Ok(()),
        }
    }

    fn start(&self, _: Now, _: &Catalog, _: &mut Plan<Self>) {}

    fn plan(
        &self,
        now: Now,
        (): &mut (),
        catalog: &Catalog,
        token: Token,
        request: SchemaRequest,
        plan: &mut Plan<Self>,
    ) {
        let reply = match request {
            SchemaRequest::Read(holds_lease) => {
                // A leader that was cut off does not know what its successor has acknowledged.
                let is_current = guard!(SchemaLease, holds_lease);
                SchemaReply::Read(Ok(Snapshot { catalog: catalog.clone(), is_current }))
            }
            SchemaRequest::Write(change) => SchemaReply::Write(self.write(now, catalog, change, plan)),
        };
        // Refusals wait, too: they may follow from a change that is never committed.
        plan.reply_committed(token, reply);
    }

    fn plan_timeout(&self, _: Now, (): &mut (), _: &Catalog, timer: Infallible, _: &mut Plan<Self>) {
        match timer {}
    }

    fn abandon((): (), _: ErrorCode) -> Vec<(Token, SchemaReply)> {
        Vec::new()
    }

    fn refuse(request: SchemaRequest, error: ErrorCode) -> SchemaReply {
        match request {
            SchemaRequest::Read(_) => SchemaReply::Read(Err(error)),
            SchemaRequest::Write(_) => SchemaReply::Write(Err(SchemaRefusal::Unavailable(error))),
        }
    }

    fn fail(reply: SchemaReply, error: ErrorCode) -> SchemaReply {
        match reply {
            SchemaReply::Read(_) => SchemaReply::Read(Err(error)),
            SchemaReply::Write(Ok(_)) => SchemaReply::Write(Err(SchemaRefusal::Unconfirmed(error))),
            SchemaReply::Write(Err(_)) => SchemaReply::Write(Err(SchemaRefusal::Unavailable(error))),
        }
    }

    fn assert_invariants(&self, (): &(), catalog: &Catalog) {
        catalog.assert_invariants();
    }
}
