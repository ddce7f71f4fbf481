//! What the metadata and a replica know of a partition's records in an object store.
//!
//! ```text
//!  start                     local start      pointer's end              log end
//!    ├───────────────────────────┼─────────────────┤                        │
//!    │         in the store: pieces, which a list names                     │
//!    │           cold            ├─────────────────┼────────────────────────┤
//!                                │            on this replica's disk        │
//! ```
//!
//! The leader uploads pieces and a list of them, and then proposes a [`Pointer`] to that list. Only what a committed pointer
//! names counts as uploaded. The formats of the objects, uploads and cold reads are in the crate `highwater-tier`.

mod border;
mod pointer;

pub use border::Border;
pub use pointer::{ObjectId, OldestPiece, Pointer, PointerKind, PointerProposal};
