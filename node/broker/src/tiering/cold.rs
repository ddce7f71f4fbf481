//! The task that carries out the effects of the node's [`ColdReader`](crate::partition::ColdReader).

use super::bucket::Bucket;
use crate::partition::PartitionShell;
use crate::view::NodeView;
use highwater_tier::cold::{ColdReadDamage, ColdReadEffect, ColdSettings};
use std::sync::Arc;

/// The task that serves reads of records that exist only in the object store. It sends GET requests, wakes the
/// fetches that wait for their results, logs damaged objects and disconnects stalled clients, until it is
/// dropped.
pub(crate) async fn run(shell: Arc<PartitionShell>, bucket: Arc<Bucket>, view: Arc<NodeView>) {
    let cold = &shell.cold;
    loop {
        let (effects, next) = cold.poll(ColdSettings::from_config(&view.broker_config().tiering));
        for effect in effects {
            match effect {
                ColdReadEffect::Get(request) => {
                    let store = bucket.store();
                    if store.is_none() {
                        log_missing_store(&shell);
                    }
                    tokio::spawn(cold.clone().execute_get(store, request));
                }
                ColdReadEffect::ReadsCompleted(partition) => {
                    if let Some(partition) = view.partition_table().get(partition) {
                        partition.wake_store_waiters();
                    }
                }
                ColdReadEffect::Damaged(damage) => {
                    bucket.count_damage();
                    log_damage(&view, &damage);
                }
            }
        }
        log_closed_connections(&shell, cold.close_stalled());
        cold.wait_for_work(next).await;
    }
}

fn log_closed_connections(shell: &PartitionShell, connections: usize) {
    if connections > 0
        && let Some(suppressed) = shell.should_log("stalled cold readers".to_owned())
    {
        tracing::warn!(
            connections,
            suppressed,
            "closed the connections of consumers that did not take their records from the object store, because other reads were waiting \
             for that memory. The consumers will fetch again. Increase highwater.tiering.read.memory.bytes for more memory"
        );
    }
}

/// Logs, with a rate limit, that clients request records that exist only in the object store although this node
/// has no store. A failing store raises its own alarm, but a missing store cannot.
fn log_missing_store(shell: &PartitionShell) {
    if let Some(suppressed) = shell.should_log("cold reads without a store".to_owned()) {
        tracing::error!(
            suppressed,
            "clients request records that exist only in the object store, but this broker has none: check highwater.tiering.url"
        );
    }
}

fn log_damage(view: &NodeView, ColdReadDamage { object, first, next, cause }: &ColdReadDamage) {
    let image = view.image();
    let Some(topic) = image.topic_by_id(object.partition.topic_id) else { return };
    let (first, last) = (first.0, next.0 - 1);
    tracing::error!(
        topic = %topic.name, partition = object.partition.partition.0, %object, first, last, %cause,
        "an object in the store is damaged or missing: offsets {first} to {last} cannot be read until it is restored. \
         Consumers can resume at offset {next}"
    );
}
