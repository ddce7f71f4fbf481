//! Connects the simulated schema registry clients to full nodes. Each request goes to a random node, over the
//! Kafka protocol.
//!
//! Half of the clients wait longer than the registry's own timeout, so they receive its errors for a missing
//! leader and for an unknown outcome. The others give up earlier.

use super::{RunningWorkload, patient};
use crate::shared::rng::Rng;
use crate::shared::schemas::{CallOutcome, RegistryActor, RegistryCall, RegistryResponse};
use crate::whole::client::{SimClient, SimWorld};
use crate::whole::client_host::ClientHost;
use highwater_client::Connection;
use highwater_protocol::messages::SchemaRegistryRequest;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// The node settings for the schema registry. The registry accepts changes only if its listener is configured,
/// although no simulated node binds the port. Small segments make compaction occur during a run.
pub(crate) const CONFIG: [(&str, &str); 2] =
    [("highwater.schemas.listener", "127.0.0.1:8081"), ("offsets.topic.segment.bytes", "1024")];

/// The longest that the schema registry clients may take to finish in a healthy cluster.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(40);

/// The registry's documented timeout.
const CALL_TIMEOUT: Duration = Duration::from_secs(12);

/// The longest that a node may take to respond, including the delay that the network and timers may add.
const RESPONSE_TIME_MAX: Duration = CALL_TIMEOUT.saturating_add(Duration::from_millis(500));

/// Starts a task for each simulated schema registry client in `actors`, which sends that client's requests to
/// the cluster and checks the responses.
pub(crate) fn start(
    world: &Arc<SimWorld>,
    clients: &ClientHost,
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
    let is_patient = client.rng.happens(500);
    let mut patient_connections = vec![None; world.hosts.len()];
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
        let index = client.rng.below(world.hosts.len() as u64) as usize;
        let host = &world.hosts[index];
        let connection = if is_patient {
            reconnect_if_closed(&mut client, host, &mut patient_connections[index]).await
        } else {
            Box::pin(client.connection_to(host)).await
        };
        let Some(connection) = connection else { continue };
        let Some(call) = actor.next_call(&mut world.history().schemas) else { return };
        let response = Box::pin(send_call(&client, host, &connection, &call)).await;
        if response.is_none() {
            client.disconnect();
            patient_connections[index] = None;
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

async fn reconnect_if_closed(
    client: &mut SimClient,
    host: &str,
    connection: &mut Option<Connection>,
) -> Option<Connection> {
    if connection.as_ref().is_none_or(Connection::is_closed) {
        *connection = patient::connect(client, host).await;
    }
    connection.clone()
}

/// Sends `call` to the node at `host`, and returns the response for the oracles.
///
/// A node that stops reports the unknown outcome of a forwarded change before the change has expired. Such a response
/// promises no more than a missing one, so this function then returns `None`.
async fn send_call(
    client: &SimClient,
    host: &str,
    connection: &Connection,
    call: &RegistryCall,
) -> Option<RegistryResponse> {
    let forwarded_count = || client.world.net.forwarded_registry_requests(host.parse().expect("an address"));
    let forwarded_before = forwarded_count();
    let sent_at = client.world.now();
    let response = send(&client.world, connection, &call.request()).await;
    client.record(format_args!("{call:?}: {response:?}"));
    let may_be_in_transit = forwarded_count() > forwarded_before
        && client.world.now() < sent_at + CALL_TIMEOUT
        && matches!(CallOutcome::from_response(response.as_ref()), CallOutcome::Unconfirmed);
    if may_be_in_transit { None } else { response }
}

/// Sends one request to the schema registry, and checks that its response arrives within the registry's timeout
/// (O96). Returns `None` if no response arrives.
pub(crate) async fn send(
    world: &SimWorld,
    connection: &Connection,
    request: &SchemaRegistryRequest,
) -> Option<RegistryResponse> {
    let (response, time) = patient::timed(world, connection.schema_registry(request)).await;
    let response = response.ok()?;
    if time.exceeds(RESPONSE_TIME_MAX) {
        let description = format_args!("the registry responded to {request:?} only after {:?}", time.elapsed);
        world.history().report_violation("O96", description);
    }
    Some(RegistryResponse { status: response.status.cast_unsigned(), body: response.body })
}
