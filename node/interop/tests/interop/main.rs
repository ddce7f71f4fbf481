//! Interoperability tests, with librdkafka as a client and the `kafka-protocol` crate as a reference codec.
//!
//! Both take minutes to build, so only `cargo test --workspace` runs these tests.

#[path = "../../../../core/protocol/tests/protocol/common/mod.rs"]
mod common;
mod differential;
#[allow(dead_code, reason = "the program is only compiled")]
mod getting_started;
#[path = "../../../tests/node/cluster/harness.rs"]
#[allow(dead_code, reason = "shared with the `node` tests")]
mod harness;
#[path = "../../../tests/node/launcher.rs"]
#[allow(dead_code, reason = "shared with the `node` tests")]
mod launcher;
mod librdkafka;
#[path = "../../../tests/node/ports.rs"]
#[allow(dead_code, reason = "shared with the `node` tests")]
mod ports;
