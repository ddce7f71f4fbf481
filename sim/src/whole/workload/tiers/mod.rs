//! The workload of a run with an object store: late readers, which read old records, an operator that changes
//! the tiering configs of topics, and the clients of the endings that back up and restore.

pub(crate) mod backup_commands;
mod late_reader;
mod ledger;
mod model;
mod operator;
mod restored_reader;
mod restorer;
mod retries;
mod target_queries;

pub(crate) use late_reader::LateReader;
pub(crate) use ledger::{CutTransaction, Ledger, LedgerCheckpoint};
pub(crate) use restored_reader::{RestoredReader, RestoredRecords};
pub(crate) use restorer::{Interruption, RestoreFailure, RestoreJob, TargetSupport};
pub(crate) use retries::Retries;

use super::producer::Producer;
use super::{RunningWorkload, admin, register_topics};
use crate::shared::rng::Rng;
use crate::whole::client::{SimClient, SimWorld};
use crate::whole::client_host::ClientHost;
use std::sync::Arc;
use std::time::Duration;

/// The name of the tiered topic that may lose old records: the tiering operator deletes them through retention,
/// DeleteRecords or by disabling tiering. Its objects may also be temporarily missing from the object store.
pub(crate) const ARCHIVE: &str = "archive";

/// The topics from which `LateReader` clients read old, possibly tiered records, if the topics exist in the
/// run. None of them is compacted.
pub(crate) const LATE_READ_TOPICS: [&str; 6] = [
    ARCHIVE,
    "orders",
    "retained",
    crate::shared::transactions::PAYMENTS,
    super::mixed_topic::MIXED_TOPIC,
    super::share_group::DEAD_LETTER_TOPIC,
];

/// Creates the `ARCHIVE` topic, and starts its producer, two readers of old records (`LateReader`), and an
/// operator that changes tiering configs.
pub(crate) async fn start(
    world: &Arc<SimWorld>,
    clients: &ClientHost,
    rng: &mut Rng,
    workload: &mut RunningWorkload,
) {
    let mut client = |name: &str| SimClient::new(world, rng.fork(), name);
    let mut setup = client("setup");
    let created = clients.spawn(async move { admin::create(&mut setup, ARCHIVE, 2, &[]).await });
    let Ok(Some(archive)) = created.await else { return };
    register_topics(world, &[(&archive, true)]);
    let producer =
        Producer::new(client("archivist"), archive.clone(), true).with_pace(Duration::from_millis(30));
    workload.tasks.push(clients.spawn(producer.run()));
    for name in ["late-1", "late-2"] {
        workload.tasks.push(clients.spawn(LateReader::new(client(name)).run()));
    }
    workload.tasks.push(clients.spawn(operator::run(client("tier-operator"), archive.clone())));
    workload.topics.push(archive);
}
