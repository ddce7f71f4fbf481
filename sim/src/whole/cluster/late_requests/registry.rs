//! The round of a request that a node forwards to the schema registry's leader.
//!
//! The client deletes the latest of a subject's two versions, because a second execution of that request would
//! delete the other version. The response must be true of the versions that remain.

use super::round::{Round, RoundConnections, RoundOrigin, active_controller};
use crate::shared::scenario::FollowUpNode;
use crate::shared::schemas::CallOutcome;
use crate::whole::workload::schemas;
use highwater_client::Connection;
use highwater_core::coordinator::internal_topics::SCHEMAS_TOPIC;
use highwater_core::ids::{BrokerId, PartitionIndex};
use highwater_protocol::messages::SchemaRegistryRequest;
use serde_json::{Value, json};

pub(super) async fn run(mut round: Round) -> Option<()> {
    let world = round.client.world.clone();
    let is_registry_open = round.origin == RoundOrigin::Scripted || world.history().schemas.is_used();
    is_registry_open.then_some(())?;
    // The first registration may create the registry's topic, so any node has to serve it.
    let controller = active_controller(&world)?.id();
    let setup = round.connect(controller).await?.forwarder;
    register(&round, &setup, 1).await?;
    register(&round, &setup, 2).await?;
    let RoundConnections { forwarder, follow_up } = round.connect(leader(&round)?).await?;
    let requests = async {
        let outcome = call(&round, &forwarder, "DELETE", "/latest", Value::Null).await;
        let is_overtaking = round.fault.follow_up == FollowUpNode::Receiver;
        if is_overtaking && matches!(outcome, CallOutcome::Unconfirmed) {
            register(&round, &follow_up, 3).await?;
            return Some((outcome, Some(3)));
        }
        Some((outcome, None))
    };
    let (outcome, later_version) = round.with_fault(requests).await?;
    let listed = match call(&round, &follow_up, "GET", "", Value::Null).await {
        CallOutcome::Succeeded(listed) => listed,
        CallOutcome::Rejected(_) => json!([]),
        _ => return None,
    };
    if let Some(version) = later_version {
        let is_listed = listed.as_array()?.contains(&json!(version));
        let violation = format!("a late deletion has removed the acknowledged version {version}");
        return round.ensure(round.overwrite_oracle(), is_listed, violation);
    }
    let is_deleted = listed == json!([1]);
    let is_unchanged = listed == json!([1, 2]);
    let is_consistent = match &outcome {
        CallOutcome::Succeeded(version) => is_deleted && *version == json!(2),
        CallOutcome::NotAttempted => is_unchanged,
        CallOutcome::Unconfirmed | CallOutcome::NoResponse => is_deleted || is_unchanged,
        CallOutcome::Rejected(_) => false,
    };
    let violation = format!("deleting the latest of two versions was {outcome:?} and left {listed}");
    round.ensure("O96", is_consistent, violation)
}

fn leader(round: &Round) -> Option<BrokerId> {
    let image = active_controller(&round.client.world)?.image();
    image.topic(SCHEMAS_TOPIC)?.partitions.get(&PartitionIndex(0))?.leader
}

/// Registers a schema as `version`. A node never repeats a registration that names its version, so no duplicate
/// can restore a deleted version.
async fn register(round: &Round, connection: &Connection, version: i32) -> Option<()> {
    let schema = json!({ "type": "record", "name": "Late", "doc": version.to_string(), "fields": [] });
    let body = json!({ "schema": schema.to_string(), "version": version });
    matches!(call(round, connection, "POST", "", body).await, CallOutcome::Succeeded(_)).then_some(())
}

/// Sends a request for the versions of the round's subject. The subject is in a context of its own, so its
/// schemas take none of the ids that other clients track.
async fn call(
    round: &Round,
    connection: &Connection,
    method: &str,
    suffix: &str,
    body: Value,
) -> CallOutcome {
    let target = format!("/subjects/:.late:{}/versions{suffix}", round.name);
    let body = if body.is_null() { String::new() } else { body.to_string() };
    let request = SchemaRegistryRequest { method: method.to_owned(), target, body: body.into() };
    let response = Box::pin(schemas::send(&round.client.world, connection, &request)).await;
    round.client.record(format_args!("{method} {}: {response:?}", request.target));
    CallOutcome::from_response(response.as_ref())
}
