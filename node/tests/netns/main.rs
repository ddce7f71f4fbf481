//! Network partition tests. Three nodes run in separate network namespaces, connected by a router that drops
//! packets in one or both directions. The clients run in the router's namespace and always reach every node, so a
//! stale leader still receives writes.
//!
//! The tests take minutes and need root and iproute2, so they run only on request: `cargo test --test netns`.
//! Each fault lasts slightly longer than the cluster's timeouts, or 30 seconds with `HIGHWATER_NETNS=long`.

mod faults;
#[path = "../node/broker/harness.rs"]
#[allow(dead_code, reason = "shared with the tests of one broker")]
mod harness;
#[path = "../node/launcher.rs"]
#[allow(dead_code, reason = "shared with the `node` tests")]
mod launcher;
mod network;
mod nodes;
#[path = "../node/retry.rs"]
#[allow(dead_code, reason = "shared with the `node` tests")]
mod retry;
mod writers;
