//! A sorted map and a sorted set that are cheap to compile.
//!
//! The compiler generates machine code for each pair of key and value types, and the state machines use about
//! 200 such pairs. With the standard library's B-trees, that was half of this crate's generated code. These
//! types store their entries in a vector of sorted chunks, which needs a fraction of the code.
//!
//! They behave like `BTreeMap` and `BTreeSet`, and have the same `Debug` and serde representations. A lookup
//! takes logarithmic time. An insertion or removal shifts the entries of one chunk, and occasionally the vector
//! of chunks.

mod iter;
mod map;
mod set;
#[cfg(test)]
mod tests;
mod traits;

pub use iter::{IntoIter, Iter, IterMut};
pub use map::{Entry, SortedMap};
pub use set::{SetIter, SortedSet};
