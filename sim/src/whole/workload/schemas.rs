//! Connects the simulated schema registry clients to full nodes. Each request goes to a random node, over the
//! Kafka protocol.

use super::Workload;
use crate::shared::rng::Rng;
use crate::shared::schemas::{Actor, Answer, Call};
use crate::whole::client::{Client, To, World};
use madsim::runtime::NodeHandle;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// The node settings for the schema registry. The registry accepts changes only if its listener is configured,
/// although no simulated node binds the port. Small segments make compaction occur during a run.
pub(crate) const CONFIG: [(&str, &str); 2] =
    [("highwater.schemas.listener", "127.0.0.1:8081"), ("offsets.topic.segment.bytes", "1024")];

/// The longest that the schema registry clients may take to finish in a healthy cluster.
const SETTLE_MAX: Duration = Duration::from_secs(40);

/// Starts a client task for each of the schema registry `actors`.
pub(crate) fn begin(
    world: &Arc<World>,
    clients: &NodeHandle,
    rng: &mut Rng,
    actors: Vec<Actor>,
    workload: &mut Workload,
) {
    for (number, actor) in actors.into_iter().enumerate() {
        let client = Client::new(world, rng.fork(), format!("registrant-{number}"));
        workload.tasks.push(clients.spawn(run(client, actor)));
    }
}

async fn run(mut client: Client, mut actor: Actor) {
    let world = client.world.clone();
    let mut deadline = None;
    while world.history().complaint.is_none() {
        if world.is_stopping() {
            let is_late = Instant::now() > *deadline.get_or_insert(Instant::now() + SETTLE_MAX);
            let mut history = world.history();
            history.schemas.is_calm = true;
            if is_late && let Err((oracle, what)) = history.schemas.is_settled() {
                return history.complain(oracle, what);
            }
        }
        // Connect before drawing the request: a request that is recorded but never sent would weaken the
        // oracles.
        let Some(connection) = Box::pin(client.connection(To::Any)).await else { continue };
        let Some(call) = actor.next(&mut world.history().schemas) else { return };
        let answer = Box::pin(carry(&connection, &call)).await;
        client.note(format_args!("{call:?}: {answer:?}"));
        if answer.is_none() {
            client.disconnect();
        }
        {
            let mut history = world.history();
            if let Err((oracle, what)) = actor.told(&mut history.schemas, call, answer.as_ref()) {
                history.complain(oracle, what);
            }
            history.totals.schemas = history.schemas.registrations;
        }
        let now_ms = world.trace().elapsed().as_millis() as u64;
        tokio::time::sleep(Duration::from_millis(actor.rest_ms(now_ms))).await;
    }
}

async fn carry(connection: &highwater_client::Connection, call: &Call) -> Option<Answer> {
    let response = connection.schema_registry(&call.request()).await.ok()?;
    Some(Answer { status: response.status.cast_unsigned(), body: response.body })
}
