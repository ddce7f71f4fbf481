//! Tests of the schema registry's REST API, run against a single coordinator shard whose appends commit
//! immediately.

mod contracts;
mod formats_and_tags;
mod lookup;
mod permissions;
mod routes;
mod settings;
mod validation;

use highwater_core::coordinator::schemas::{Catalog, SchemaCoordinator, SchemaRejection, Write};
use highwater_core::coordinator::{
    CoordinatorRequest, CoordinatorShard, ShardConfig, ShardEffect, ShardInput,
};
use highwater_core::ids::{LeaderEpoch, Offset, Token};
use highwater_core::machine::{Machine, Outbox};
use highwater_core::security::{Operation, Resource};
use highwater_core::time::Now;
use highwater_registry::{
    ChangeProposal, RegistryRequest, RegistryResponse, RegistryTask, RegistryTaskOutcome, SubjectPermissions,
};
use serde_json::{Value, json};
use std::sync::Arc;

/// A test user's permissions, each an operation followed by a topic name or `cluster`, such as
/// `describe orders`. `None` allows every operation.
struct TestUser(Option<Vec<String>>);

impl SubjectPermissions for TestUser {
    fn allows(&self, operation: Operation, resource: Resource<'_>) -> bool {
        let name = if resource == Resource::CLUSTER { "cluster" } else { resource.1 };
        self.0
            .as_ref()
            .is_none_or(|permissions| permissions.contains(&format!("{} {name}", operation.name())))
    }

    fn report_denial(&self, _: Operation, _: Resource<'_>) {}
}

/// An in-memory schema registry that handles all REST requests with the permissions of one test user.
struct TestRegistry {
    shard: CoordinatorShard<SchemaCoordinator>,
    user: Arc<TestUser>,
}

impl TestRegistry {
    fn new() -> Self {
        let config = ShardConfig::default();
        let shard = CoordinatorShard::new(SchemaCoordinator::new(config.append_bytes_max), config);
        let mut registry = Self { shard, user: Arc::new(TestUser(None)) };
        registry.handle_input(ShardInput::Leadership(Some(LeaderEpoch(1))));
        registry
    }

    /// Feeds `input` to the coordinator shard that stores the registry's schemas, completes the resulting loads
    /// and appends, and returns the shard's first reply, if any. Every append ends at offset 0, which the high
    /// watermark has already reached, so it commits immediately.
    fn handle_input(
        &mut self,
        input: ShardInput<SchemaCoordinator>,
    ) -> Option<<Write as CoordinatorRequest>::Reply> {
        let mut out = Outbox::new();
        self.shard.handle(Now::default(), input, &mut out);
        let mut first_reply = None;
        for effect in out.drain() {
            let next_reply = match effect {
                ShardEffect::Load { load } => {
                    self.handle_input(ShardInput::LoadFinished { load, end: Offset::ZERO })
                }
                ShardEffect::Append { id, .. } => {
                    self.handle_input(ShardInput::Appended { id, end: Offset::ZERO })
                }
                ShardEffect::Reply { reply, .. } => Some(Write::from_reply(reply)),
                other => panic!("{other:?}"),
            };
            first_reply = first_reply.or(next_reply);
        }
        first_reply
    }

    fn set_permissions(&mut self, permissions: &[&str]) {
        self.user =
            Arc::new(TestUser(Some(permissions.iter().map(|permission| (*permission).to_owned()).collect())));
    }

    /// Parses a REST request, and creates the task that evaluates it against the current schemas with the test
    /// user's permissions. `line` holds the HTTP method and target, separated by a space. Returns the error
    /// response if parsing fails.
    fn task(&self, line: &str, body: &[u8]) -> Result<RegistryTask, RegistryResponse> {
        let (method, target) = line.split_once(' ').unwrap_or((line, ""));
        let request = RegistryRequest::parse(method, target, body.to_vec().into())?;
        let catalog: &Catalog = self.shard.durable().expect("the shard is the leader");
        Ok(RegistryTask::new(Arc::new(request), catalog.clone(), self.user.clone()))
    }

    fn commit(&mut self, proposal: &ChangeProposal) -> Result<RegistryResponse, SchemaRejection> {
        let request = Write(proposal.change().clone()).into_request();
        match self
            .handle_input(ShardInput::Request { token: Token(1), request })
            .expect("the shard replies to a write")
        {
            Err(SchemaRejection::Stale) => Err(SchemaRejection::Stale),
            result => Ok(proposal.respond(result)),
        }
    }

    /// Evaluates a REST request, commits the resulting change to the registry's state, if any, and returns the
    /// HTTP response. `line` holds the HTTP method and target, separated by a space.
    fn exchange(&mut self, line: &str, body: &[u8]) -> RegistryResponse {
        match self.task(line, body).map(RegistryTask::run) {
            Ok(RegistryTaskOutcome::Response(response)) | Err(response) => response,
            Ok(RegistryTaskOutcome::Proposal(proposal)) => {
                self.commit(&proposal).expect("the catalog has not changed since the proposal")
            }
        }
    }

    /// Sends a request, asserts that the status is 200, and returns the JSON body of the response.
    #[track_caller]
    fn send(&mut self, line: &str, body: &Value) -> Value {
        let response = self.exchange(line, body.to_string().as_bytes());
        assert_eq!(response.status, 200, "{line}: {:?}", response.body);
        serde_json::from_slice(&response.body).expect("JSON")
    }

    #[track_caller]
    fn get(&mut self, target: &str) -> Value {
        self.send(&format!("GET {target}"), &Value::Null)
    }

    /// Sends a request that must fail, and returns the `error_code` and `message` of the response.
    #[track_caller]
    fn expect_error(&mut self, line: &str, body: &Value) -> (i64, String) {
        let response = self.exchange(line, body.to_string().as_bytes());
        let json: Value = serde_json::from_slice(&response.body).expect("JSON");
        let code = json["error_code"].as_i64().unwrap_or_else(|| panic!("{line} was accepted: {json}"));
        assert!(code.to_string().starts_with(&response.status.to_string()), "{line}: {json}");
        (code, json["message"].as_str().expect("a message").to_owned())
    }

    #[track_caller]
    fn error_code(&mut self, line: &str) -> i64 {
        self.expect_error(line, &json!({})).0
    }

    /// Registers a schema under `subject`, and returns the schema id and the version number.
    #[track_caller]
    fn register(&mut self, subject: &str, body: &Value) -> (i64, i64) {
        let response = self.send(&format!("POST /subjects/{subject}/versions"), body);
        (response["id"].as_i64().expect("an id"), response["version"].as_i64().expect("a version"))
    }
}

/// Builds a request body whose schema is an Avro record with the given name and fields.
fn record(name: &str, fields: &Value) -> Value {
    json!({ "schema": json!({ "type": "record", "name": name, "fields": fields }).to_string() })
}

fn protobuf(text: &str) -> Value {
    json!({ "schemaType": "PROTOBUF", "schema": text })
}

fn json_schema(schema: &Value) -> Value {
    json!({ "schemaType": "JSON", "schema": schema.to_string() })
}

/// Returns the request `body` with metadata that contain only the given property.
fn with_property(body: Value, name: &str, value: &str) -> Value {
    with_fields(body, &json!({ "metadata": { "properties": { name: value } } }))
}

/// Builds a request body whose schema is an Avro record with `field_count` fields. All fields have defaults, so
/// any two of these schemas are compatible.
fn evolving_record(field_count: usize) -> Value {
    record(
        "R",
        &(0..field_count)
            .map(|index| json!({ "name": format!("f{index}"), "type": "int", "default": 0 }))
            .collect(),
    )
}

/// Returns the request `body` with the fields of the JSON object `extra` added or overwritten.
fn with_fields(mut body: Value, extra: &Value) -> Value {
    body.as_object_mut().expect("an object").extend(extra.as_object().expect("an object").clone());
    body
}

/// Builds a request body for the Avro record "Rider", which references the type "Place" in the given subject
/// and version.
fn rider_record(subject: &str, version: i32) -> Value {
    let references = json!({ "references": [{ "name": "Place", "subject": subject, "version": version }] });
    with_fields(record("Rider", &json!([{ "name": "home", "type": "Place" }])), &references)
}
