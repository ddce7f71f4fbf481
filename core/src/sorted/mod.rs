//! A sorted map and a sorted set that are cheap to compile.
//!
//! The compiler makes new machine code for each pair of key and value types, and the machines have some 200 such pairs. With the
//! standard library's B-trees that was half of all the code of this crate. These types keep their entries in a list of sorted
//! chunks, which takes a fraction of the code.
//!
//! They behave as `BTreeMap` and `BTreeSet` do, and have the same forms in `Debug` and in serde. A search takes logarithmic
//! time. A change moves the entries of one chunk, and now and then the list of chunks.

mod iter;
mod map;
mod set;
#[cfg(test)]
mod tests;
mod traits;

pub use iter::{IntoIter, Iter, IterMut};
pub use map::{Entry, SortedMap};
pub use set::{Members, SortedSet};
