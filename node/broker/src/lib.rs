//! The broker: request handlers, cells, storage and replication. A process and the simulator run the same code.

pub mod api;
pub mod broker;
pub mod config;
pub mod controller;
pub mod forward;
pub mod node;
pub mod partition;
pub mod peers;
pub mod registration;
pub mod registry;
pub mod replicas;
pub mod replication;
pub mod requests;
pub mod runtime;
pub mod security;
pub mod share;
pub mod start;
pub mod storage;
pub mod upkeep;
pub mod view;
