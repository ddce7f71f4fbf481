//! Tests of the schema registry's REST API, run against a single coordinator shard whose appends commit
//! immediately.

mod contracts;
mod look_up;
mod rights;
mod routes;
mod settings;
mod texts;
mod validation;

use highwater_core::coordinator::schemas::{Catalog, SchemaCoordinator, SchemaRefusal, Write};
use highwater_core::coordinator::{CoordinatorShard, Effect, Input, Question, ShardConfig};
use highwater_core::ids::{LeaderEpoch, Offset, Token};
use highwater_core::machine::{Machine, Outbox};
use highwater_core::security::{Operation, Resource};
use highwater_core::time::Now;
use highwater_registry::{Outcome, Proposal, Request, Response, Rights, Task};
use serde_json::{Value, json};
use std::sync::Arc;

/// A test user's permissions, each written as `OPERATION NAME`. `None` allows every operation.
struct User(Option<Vec<String>>);

impl Rights for User {
    fn allows(&self, operation: Operation, resource: Resource<'_>) -> bool {
        let name = if resource == Resource::CLUSTER { "cluster" } else { resource.1 };
        self.0.as_ref().is_none_or(|rights| rights.contains(&format!("{} {name}", operation.word())))
    }

    fn denied(&self, _: Operation, _: Resource<'_>) {}
}

/// An in-memory schema registry that handles REST requests as `user`.
struct Registry {
    shard: CoordinatorShard<SchemaCoordinator>,
    user: Arc<User>,
}

impl Registry {
    fn new() -> Self {
        let config = ShardConfig::default();
        let shard = CoordinatorShard::new(SchemaCoordinator::new(config.append_bytes_max), config);
        let mut registry = Self { shard, user: Arc::new(User(None)) };
        registry.input(Input::Leads(Some(LeaderEpoch(1))));
        registry
    }

    /// Feeds `input` to the shard, completes the resulting loads and appends, and returns the shard's reply, if
    /// any. Every append ends at offset 0, which the high watermark has already reached, so it commits
    /// immediately.
    fn input(&mut self, input: Input<SchemaCoordinator>) -> Option<<Write as Question>::Answer> {
        let mut out = Outbox::new();
        self.shard.handle(Now::default(), input, &mut out);
        let mut answer = None;
        for effect in out.drain() {
            let later = match effect {
                Effect::Load { load } => self.input(Input::LoadFinished { load, end: Offset::ZERO }),
                Effect::Append { id, .. } => self.input(Input::Appended { id, end: Offset::ZERO }),
                Effect::Reply { reply, .. } => Some(Write::answer(reply)),
                other => panic!("{other:?}"),
            };
            answer = answer.or(later);
        }
        answer
    }

    fn has_rights(&mut self, rights: &[&str]) {
        self.user = Arc::new(User(Some(rights.iter().map(|right| (*right).to_owned()).collect())));
    }

    /// Creates the registry task for a request. `line` holds the HTTP method and target, separated by a space.
    fn task(&self, line: &str, body: &[u8]) -> Result<Task, Response> {
        let (method, target) = line.split_once(' ').unwrap_or((line, ""));
        let request = Request::parse(method, target, body.to_vec().into())?;
        let catalog: &Catalog = self.shard.durable().expect("the shard is the leader");
        Ok(Task::new(Arc::new(request), catalog.clone(), self.user.clone()))
    }

    fn commit(&mut self, proposal: &Proposal) -> Result<Response, SchemaRefusal> {
        let request = Write(proposal.change().clone()).into_request();
        match self.input(Input::Request { token: Token(1), request }).expect("the shard replies to a write") {
            Err(SchemaRefusal::Stale) => Err(SchemaRefusal::Stale),
            answer => Ok(proposal.respond(answer)),
        }
    }

    /// Handles a request to completion, commits the change that it proposes, if any, and returns the response.
    fn exchange(&mut self, line: &str, body: &[u8]) -> Response {
        match self.task(line, body).map(Task::run) {
            Ok(Outcome::Response(response)) | Err(response) => response,
            Ok(Outcome::Proposal(proposal)) => self.commit(&proposal).expect("the catalog has not changed since the proposal"),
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
    fn refusal(&mut self, line: &str, body: &Value) -> (i64, String) {
        let response = self.exchange(line, body.to_string().as_bytes());
        let json: Value = serde_json::from_slice(&response.body).expect("JSON");
        let code = json["error_code"].as_i64().unwrap_or_else(|| panic!("{line} was accepted: {json}"));
        assert!(code.to_string().starts_with(&response.status.to_string()), "{line}: {json}");
        (code, json["message"].as_str().expect("a message").to_owned())
    }

    #[track_caller]
    fn code(&mut self, line: &str) -> i64 {
        self.refusal(line, &json!({})).0
    }

    /// Registers a schema under `subject`, and returns the schema id and the version number.
    #[track_caller]
    fn register(&mut self, subject: &str, body: &Value) -> (i64, i64) {
        let answer = self.send(&format!("POST /subjects/{subject}/versions"), body);
        (answer["id"].as_i64().expect("an id"), answer["version"].as_i64().expect("a version"))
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
    with(body, &json!({ "metadata": { "properties": { name: value } } }))
}

/// Builds a request body whose schema is an Avro record with `field_count` fields. All fields have defaults, so
/// any two of these schemas are compatible.
fn step(fields: usize) -> Value {
    record(
        "R",
        &(0..fields).map(|at| json!({ "name": format!("f{at}"), "type": "int", "default": 0 })).collect(),
    )
}

/// Returns the request `body` with the fields of the JSON object `extra` added or overwritten.
fn with(mut body: Value, more: &Value) -> Value {
    body.as_object_mut().expect("an object").extend(more.as_object().expect("an object").clone());
    body
}

/// Builds a request body for the Avro record "Rider", which references the type "Place" in the given subject
/// and version.
fn rider(subject: &str, version: i32) -> Value {
    let references = json!({ "references": [{ "name": "Place", "subject": subject, "version": version }] });
    with(record("Rider", &json!([{ "name": "home", "type": "Place" }])), &references)
}
