//! Integration tests for the server, the client and the peer transport, over sockets and in-memory streams.

mod broker;
mod client;
mod common;
mod hostility;
mod lobby;
mod long_requests;
mod order;
mod peer;
mod pipelining;
mod producer_consumer;
