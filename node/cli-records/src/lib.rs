//! The commands that move records: `produce`, `consume` and `bench`. They are a crate of their own so that the compiler
//! optimises them fully, which the other commands do not need.

pub mod bench;
pub mod consume;
pub mod produce;
