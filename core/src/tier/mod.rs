//! The types through which the metadata and the replicas track a partition's records in an object store.
//!
//! ```text
//!  start                     local start      pointer's end              log end
//!    ├───────────────────────────┼─────────────────┤                        │
//!    │ in the store: chunks, listed by a manifest  │                        │
//!    │           cold            ├─────────────────┼────────────────────────┤
//!                                │            on this replica's disk        │
//! ```
//!
//! The leader uploads chunks (objects with consecutive record batches) and a manifest (an object that lists the
//! chunks), and then proposes a [`ManifestPointer`] to that manifest. Records count as uploaded only once a
//! committed pointer covers them. The crate `highwater-tier` implements the object formats, uploads and reads
//! from the store.

mod pointer;
mod producer_snapshot;

pub use pointer::{ManifestPointer, ObjectId, OldestChunk, PointerKind, PointerProposal};
pub use producer_snapshot::ProducerSnapshot;
