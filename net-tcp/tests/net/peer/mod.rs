//! Tests of the peer transport over loopback sockets and in-memory streams, including its handling of
//! misbehaving peers.
#![cfg(not(madsim))]

mod closing;
mod common;
mod connectivity;
mod identity;
mod limits;
mod misbehaving_peers;
