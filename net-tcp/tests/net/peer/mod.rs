//! Tests of the peer transport over loopback sockets and in-memory streams, including its handling of
//! misbehaving peers.
#![cfg(not(madsim))]

mod bounds;
mod closing;
mod common;
mod hostility;
mod identity;
mod meeting;
