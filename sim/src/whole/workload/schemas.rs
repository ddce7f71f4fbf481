//! Connects the simulated schema registry clients to full nodes. Each request goes to a random node, over the
//! Kafka protocol.

use super::RunningWorkload;
use crate::shared::rng::Rng;
use crate::shared::schemas::{RegistryActor, RegistryCall, RegistryResponse};
use crate::whole::client::{RequestTarget, SimClient, SimWorld};
use madsim::runtime::NodeHandle;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// The node settings for the schema registry. The registry accepts changes only if its listener is configured,
/// although no simulated node binds the port. Small segments make compaction occur during a run.
pub(crate) const CONFIG: [(&str, &str); 2] =
    [("highwater.schemas.listener", "127.0.0.1:8081"), ("offsets.topic.segment.bytes", "1024")];

/// The longest that the schema registry clients may take to finish in a healthy cluster.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(40);

/// Starts a task for each simulated schema registry client in `actors`, which sends that client's requests to
/// the cluster and checks the responses.
pub(crate) fn start(
    world: &Arc<SimWorld>,
    clients: &NodeHandle,
    rng: &mut Rng,
    actors: Vec<RegistryActor>,
    workload: &mut RunningWorkload,
) {
    for (number, actor) in actors.into_iter().enumerate() {
        let client = SimClient::new(world, rng.fork(), format!("registrant-{number}"));
        workload.tasks.push(clients.spawn(run(client, actor)));
    }
}

async fn run(mut client: SimClient, mut actor: RegistryActor) {
    let world = client.world.clone();
    let mut deadline = None;
    while world.history().violation.is_none() {
        if world.is_stopping() {
            let is_late = Instant::now() > *deadline.get_or_insert(Instant::now() + SETTLE_TIMEOUT);
            let mut history = world.history();
            history.schemas.have_faults_ended = true;
            if is_late && let Err((oracle, description)) = history.schemas.check_finished() {
                return history.report_violation(oracle, description);
            }
        }
        // Connect before drawing the request: a request that is recorded but never sent would weaken the
        // oracles.
        let Some(connection) = Box::pin(client.connection(RequestTarget::Any)).await else { continue };
        let Some(call) = actor.next_call(&mut world.history().schemas) else { return };
        let response = Box::pin(send(&connection, &call)).await;
        client.record(format_args!("{call:?}: {response:?}"));
        if response.is_none() {
            client.disconnect();
        }
        {
            let mut history = world.history();
            if let Err((oracle, description)) =
                actor.handle_response(&mut history.schemas, call, response.as_ref())
            {
                history.report_violation(oracle, description);
            }
            history.totals.schemas = history.schemas.registrations;
        }
        let now_ms = world.trace().elapsed().as_millis() as u64;
        tokio::time::sleep(Duration::from_millis(actor.delay_ms(now_ms))).await;
    }
}

async fn send(connection: &highwater_client::Connection, call: &RegistryCall) -> Option<RegistryResponse> {
    let response = connection.schema_registry(&call.request()).await.ok()?;
    Some(RegistryResponse { status: response.status.cast_unsigned(), body: response.body })
}
