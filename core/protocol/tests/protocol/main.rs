//! Tests the codec through its public API, with frames captured from real clients, round trips and malformed
//! input.

mod codec;
mod common;
mod frames;
mod fuzz_targets;
mod golden;
mod hostile;
mod incoming_produce;
mod round_trip;
mod views;
