//! End-to-end tests with real processes: the broker, the command line, the web UI and the manual.

mod broker;
mod cli_commands;
mod cluster;
mod deploy;
mod directories;
mod docs;
mod drills;
mod http;
mod input;
mod launcher;
mod mirror;
mod page;
mod ports;
mod replication;
mod restore;
mod retry;
