//! Three real processes on three machines, as far as the kernel is concerned: each in a network namespace of its own,
//! with a router between them that drops packets, one way or both. Clients sit at the router and reach every node all
//! the time, so that whoever still believes to lead would be written to.
//!
//! It takes minutes, root and iproute2, so it runs only when it is named: `cargo test --test netns`. Every trouble lasts just
//! longer than the time-outs of the cluster; with `HIGHWATER_NETNS=long`, half a minute.

#[path = "../node/broker/harness.rs"]
#[allow(dead_code, reason = "shared with the tests of one broker")]
mod harness;
mod lab;
#[path = "../node/launcher.rs"]
#[allow(dead_code, reason = "shared with the `node` tests")]
mod launcher;
mod nodes;
#[path = "../node/retry.rs"]
#[allow(dead_code, reason = "shared with the `node` tests")]
mod retry;
mod stories;
mod writers;
