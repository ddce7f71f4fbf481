//! Implements [`World::send`]. One task on the proxies' runtime owns the producer, because callers may come from
//! runtimes that end before the cluster does.

use super::client::{self, LocalDial, Purpose};
use super::{Record, RecordPosition};
use crate::timeline::printable;
use crate::{Error, World};
use highwater_client::{Cluster as Client, PartitionIndex, Producer, ProducerOptions, SendError};
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};

const SEND_TIMEOUT: Duration = Duration::from_secs(30);

pub(crate) struct SendCommand {
    record: Record,
    reply: oneshot::Sender<Result<RecordPosition, SendError>>,
}

/// A producer, with the client whose metadata it uses.
struct Session {
    client: Client<LocalDial>,
    producer: Producer<LocalDial>,
    /// The nodes that were reachable when the session started.
    nodes: Vec<i32>,
}

impl World {
    /// Stores a record exactly once, unaffected by faults. Creates the topic if the brokers create topics on demand.
    pub async fn send(&self, mut record: Record) -> Result<RecordPosition, Error> {
        let topic = printable(&record.topic);
        // With the wall clock, retention would delete the record at once after `advance`.
        record.content.timestamp = self.shared.machines[0].timestamp();
        let (reply, result) = oneshot::channel();
        // If the task has stopped, this drops `reply`, which is handled below.
        let _ = self.send_commands.send(SendCommand { record, reply });
        let reason = match tokio::time::timeout(SEND_TIMEOUT, result).await {
            Ok(Ok(Ok(position))) => return Ok(position),
            Ok(Ok(Err(error))) => error.to_string(),
            Ok(Err(_)) => "the cluster has stopped".to_owned(),
            Err(_) => format!(
                "no acknowledgement within {} s, with {} of {} nodes up; check that the topic exists and has a leader",
                SEND_TIMEOUT.as_secs(),
                self.shared.reachable().len(),
                self.shared.machines.len()
            ),
        };
        Err(Error(format!("sending to {topic} failed: {reason}")))
    }
}

/// Executes the commands one at a time, for the lifetime of the cluster.
pub(crate) async fn run(world: World, mut commands: mpsc::UnboundedReceiver<SendCommand>) {
    let mut session = None;
    while let Some(SendCommand { record, mut reply }) = commands.recv().await {
        let result = tokio::select! {
            biased;
            () = reply.closed() => continue,
            result = produce(&world, &mut session, record) => result,
        };
        let _ = reply.send(result);
    }
}

/// Leaves a session in `cached` only on success, so that one test's failure does not affect the next test.
async fn produce(
    world: &World,
    cached: &mut Option<Session>,
    record: Record,
) -> Result<RecordPosition, SendError> {
    let nodes: Vec<_> = world.shared.reachable().iter().map(|running| running.node.id().0).collect();
    // An existing connection to a node that is now isolated would stall.
    let session = match cached.take().filter(|session| session.nodes == nodes) {
        Some(session) => session,
        None => {
            let client = client::connect(world, Purpose::Write);
            let mut options = ProducerOptions { idempotent: true, ..ProducerOptions::default() };
            options.settings.linger = Duration::ZERO;
            options.settings.delivery_max = SEND_TIMEOUT;
            Session { producer: Producer::new(client.clone(), options).await?, client, nodes }
        }
    };
    // The test may have recreated the topic, or added partitions.
    session.client.forget(&record.topic);
    let in_flight =
        session.producer.send(&record.topic, record.partition.map(PartitionIndex), record.content).await?;
    let stored = in_flight.delivered().await?;
    *cached = Some(session);
    Ok(RecordPosition { partition: stored.partition.0, offset: stored.offset.0 })
}
