//! Tests of the simulators, their oracles and the bug bank. Seed sweeps and scenarios have their own binaries,
//! so that they can be replayed by name.

mod bank;
mod bank_cluster;
mod bank_disks;
mod bank_peers;
mod bank_recovery;
mod bank_requests;
mod bank_settings;
mod bank_store;
mod determinism;
mod direct;
mod forms;
mod full_disk;
mod journal;
mod log_crash;
mod nested;
mod peer_net;
mod peers;
mod replication_oracles;
mod services;
mod single_node_oracles;
