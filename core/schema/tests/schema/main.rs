//! The schema crate, through its public interface.

mod avro;
mod frames;
mod json;
mod levels;
mod random;
