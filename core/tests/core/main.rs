//! Tests of the core state machines through their public interfaces, and the source checks for the entire
//! workspace (`tidy`).

mod ageing;
mod batch;
mod cell;
mod controller;
mod coordinator_shard;
mod coordinators;
mod fetch;
mod fetcher;
mod group_coordinator;
mod health;
mod hello;
mod producers;
mod quorum;
mod registration;
mod replica;
mod replication;
mod schemas;
mod security;
mod sessions;
mod share;
mod share_member;
mod share_state;
mod steps;
mod tidy;
mod transactions;
mod transport;
mod voters;
