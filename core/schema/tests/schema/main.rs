//! Tests of the schema crate through its public interface.

mod avro;
mod frames;
mod fuzz_targets;
mod json;
mod levels;
mod random;
