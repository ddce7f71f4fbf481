//! Integration tests for the server, the client and the peer transport, over sockets and in-memory streams.

mod client;
mod common;
mod long_requests;
mod misbehaving_clients;
mod mock_broker;
mod order;
mod peer;
mod pending_connections;
mod pipelining;
mod producer_consumer;
