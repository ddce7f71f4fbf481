//! The definitions of Apache Kafka 4.4's settings and of Highwater's own, as tables.
//!
//! Names, types and ranges are Kafka's. So are most defaults. They differ where Kafka's default names a Java
//! class, is missing, is outside the working directory, or was measured to be slow
//! (`socket.receive.buffer.bytes` must fit a producer's in-flight requests, and a larger
//! `socket.send.buffer.bytes` sends a fetch response in fewer writes). In addition, failure detection is faster
//! (`broker.session.timeout.ms` and related timeouts), and `queued.max.request.bytes` is limited.
//!
//! The descriptions are Highwater's own. Each states the setting's effect in this broker, its unit, and when to
//! change it. For a setting that has no effect in this broker, the description states its purpose in Kafka.

mod broker_cluster;
mod broker_group_coordinator;
mod broker_log;
mod broker_remote;
mod broker_security;
mod broker_server;
mod broker_tiering;
mod broker_transaction;
mod client_metrics;
mod group;
mod topic;

use super::SettingDefinition;

/// The definition tables of topic settings.
pub(super) const TOPIC: &[&[SettingDefinition]] = &[topic::TOPIC];

/// The definition tables of group settings.
pub(super) const GROUP: &[&[SettingDefinition]] = &[group::GROUP];

/// The definition tables of the settings of client metrics subscriptions.
pub(super) const CLIENT_METRICS: &[&[SettingDefinition]] = &[client_metrics::CLIENT_METRICS];

/// The definition tables of broker settings, one table per area.
pub(super) const BROKER: &[&[SettingDefinition]] = &[
    broker_server::SERVER,
    broker_log::LOG,
    broker_group_coordinator::GROUP_COORDINATOR,
    broker_cluster::CLUSTER,
    broker_transaction::TRANSACTION,
    broker_security::SECURITY,
    broker_remote::REMOTE,
    broker_tiering::TIERING,
];
