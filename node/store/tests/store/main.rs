//! Tests of the directory store, and of the bucket client against loopback servers with scripted responses.

mod contract;
mod directory;
mod failures;
mod server;
