//! A fixed series of requests with which a client configures a schema registry context that only it uses.
//!
//! No other client changes the context, so each response is known in advance (O68), whichever faults occur
//! between the requests. After a change with an unknown outcome, the client starts again in a new context.

use super::call::CallOutcome;
use highwater_protocol::messages::SchemaRegistryRequest;
use serde_json::{Value, json};
use std::collections::VecDeque;

const SUBJECT_NOT_FOUND: i64 = 40401;
const NO_SETTINGS: i64 = 40408;
const NO_MODE: i64 = 40409;
const INCOMPATIBLE: i64 = 40901;
const INVALID_SCHEMA: i64 = 42201;
const NOT_PERMITTED: i64 = 42205;
const INVALID_SUBJECT: i64 = 42208;
const CONTEXT_NOT_EMPTY: i64 = 42211;

/// A request of the script, and the response that it must receive.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ScriptStep {
    method: &'static str,
    target: String,
    body: Value,
    /// The error code, or the response body. For an object, only the listed fields count, and `null` stands for
    /// an absent field.
    expected: Result<Value, i64>,
}

impl ScriptStep {
    pub(super) fn request(&self) -> SchemaRegistryRequest {
        let body = if self.body.is_null() { String::new() } else { self.body.to_string() };
        SchemaRegistryRequest {
            method: self.method.to_owned(),
            target: self.target.clone(),
            body: body.into(),
        }
    }

    /// Whether `outcome` is the expected response, or leaves the request's result open.
    pub(super) fn allows(&self, outcome: &CallOutcome) -> bool {
        match (outcome, &self.expected) {
            (CallOutcome::Succeeded(body), Ok(Value::Object(fields))) => {
                fields.iter().all(|(name, value)| body[name] == *value)
            }
            (CallOutcome::Succeeded(body), expected) => expected.as_ref() == Ok(body),
            (CallOutcome::Rejected(code), expected) => *expected == Err(*code),
            _ => true,
        }
    }
}

/// A client's progress through the script.
#[derive(Debug, Default)]
pub(super) struct ContextScript {
    context_count: u64,
    remaining: VecDeque<ScriptStep>,
}

impl ContextScript {
    /// Returns the step to send next. After the last step, the script starts again in a new context.
    pub(super) fn current_step(&mut self) -> ScriptStep {
        if self.remaining.is_empty() {
            self.context_count += 1;
            self.remaining = ScriptBuilder::build(self.context_count);
        }
        self.remaining[0].clone()
    }

    /// Moves to the next step, stays at the current one so that it is repeated, or abandons the context.
    pub(super) fn advance(&mut self, outcome: &CallOutcome) {
        let is_read = self.remaining.front().is_some_and(|step| step.method == "GET");
        match outcome {
            CallOutcome::Succeeded(_) | CallOutcome::Rejected(_) => drop(self.remaining.pop_front()),
            CallOutcome::Unconfirmed | CallOutcome::NoResponse if !is_read => self.remaining.clear(),
            _ => {}
        }
    }

    pub(super) fn is_between_contexts(&self) -> bool {
        self.remaining.is_empty()
    }
}

/// Builds the steps for one context. In targets and expected bodies, `{c}` stands for the context's name, and
/// `{s}` for the subject `orders` in it.
struct ScriptBuilder {
    context: String,
    steps: VecDeque<ScriptStep>,
}

impl ScriptBuilder {
    fn build(number: u64) -> VecDeque<ScriptStep> {
        let mut builder = Self { context: format!(".tenant{number}"), steps: VecDeque::new() };
        builder.inherit_settings();
        builder.refuse_changes_while_read_only();
        builder.switch_to_imports();
        builder.clear_settings();
        builder.refuse_invalid_subjects();
        builder.find_equivalent_schema();
        builder.delete_latest_version();
        builder.steps
    }

    fn expand(&self, text: &str) -> String {
        text.replace("{s}", ":{c}:orders").replace("{c}", &self.context)
    }

    fn send(&mut self, method: &'static str, target: &str, body: Value, expected: Result<Value, i64>) {
        self.steps.push_back(ScriptStep { method, target: self.expand(target), body, expected });
    }

    fn get(&mut self, target: &str, expected: Result<Value, i64>) {
        self.send("GET", target, Value::Null, expected);
    }

    fn delete(&mut self, target: &str, expected: Result<Value, i64>) {
        self.send("DELETE", target, Value::Null, expected);
    }

    /// Adds a registration of a primitive type. It names its version, so that no node repeats it.
    fn register(&mut self, primitive: &str, version: i32, expected: Result<Value, i64>) {
        let body = json!({ "schema": format!("\"{primitive}\""), "version": version });
        self.send("POST", "/subjects/{s}/versions", body, expected);
    }

    fn set_mode(&mut self, target: &str, mode: &str) {
        self.send("PUT", target, json!({ "mode": mode }), Ok(json!({ "mode": mode })));
    }

    fn inherit_settings(&mut self) {
        let settings = json!({ "compatibility": "NONE", "normalize": true });
        self.send("PUT", "/config/:{c}:", settings.clone(), Ok(settings));
        let inherited = json!({ "compatibilityLevel": "NONE", "normalize": true });
        self.get("/config/{s}?defaultToGlobal=true", Ok(inherited));
        self.get("/config/{s}", Err(NO_SETTINGS));
        self.register("string", 1, Ok(json!({ "id": 1, "version": 1 })));
        self.register("int", 5, Err(INVALID_SCHEMA));
        self.register("int", 2, Ok(json!({ "id": 2, "version": 2 })));

        let settings =
            json!({ "compatibility": "FULL", "compatibilityPolicy": "LENIENT", "validateRules": true });
        self.send("PUT", "/config/{s}", settings.clone(), Ok(settings));
        self.register("boolean", 3, Err(INCOMPATIBLE));
        let cleared = json!({ "compatibility": null, "validateRules": null });
        self.send("PUT", "/config/{s}", cleared.clone(), Ok(cleared));
        let own =
            json!({ "compatibilityLevel": "NONE", "compatibilityPolicy": "LENIENT", "validateRules": null });
        self.get("/config/{s}", Ok(own));
    }

    fn refuse_changes_while_read_only(&mut self) {
        self.set_mode("/mode/{s}", "READONLY");
        self.register("boolean", 3, Err(NOT_PERMITTED));
        self.delete("/subjects/{s}/versions/1", Err(NOT_PERMITTED));
        self.send("PUT", "/config/{s}", json!({ "compatibility": "FULL" }), Err(NOT_PERMITTED));
        self.delete("/config/:{c}:?recursive=true", Err(NOT_PERMITTED));

        self.set_mode("/mode/{s}", "READWRITE");
        self.set_mode("/mode/:{c}:", "READONLY_OVERRIDE");
        self.get("/mode/{s}?defaultToGlobal=true", Ok(json!({ "mode": "READONLY_OVERRIDE" })));
        self.delete("/subjects/{s}", Err(NOT_PERMITTED));
        self.delete("/mode/:{c}:?recursive=true", Ok(json!({ "mode": "READONLY_OVERRIDE" })));
        self.get("/mode/{s}", Err(NO_MODE));
        self.get("/mode/:{c}:", Err(NO_MODE));
        self.get("/subjects/{s}/versions", Ok(json!([1, 2])));
        self.get("/config/{s}", Ok(json!({ "compatibilityLevel": "NONE" })));
    }

    fn switch_to_imports(&mut self) {
        for scope in ["/mode/{s}", "/mode/:{c}:", "/mode/:.__GLOBAL:"] {
            self.send("PUT", scope, json!({ "mode": "IMPORT" }), Err(NOT_PERMITTED));
        }
        self.set_mode("/mode/{s}?force=true", "IMPORT");
        self.register("boolean", 3, Err(NOT_PERMITTED));
        self.delete("/mode/{s}", Ok(json!({ "mode": "IMPORT" })));
        let import = json!({ "schema": "\"boolean\"", "id": 9 });
        self.send("POST", "/subjects/{s}/versions", import, Err(NOT_PERMITTED));
    }

    fn clear_settings(&mut self) {
        self.delete("/config/:{c}:?recursive=true", Ok(json!({ "compatibilityLevel": "NONE" })));
        self.get("/config/{s}", Err(NO_SETTINGS));
        let defaults = json!({ "compatibilityLevel": "BACKWARD", "normalize": null });
        self.get("/config/{s}?defaultToGlobal=true", Ok(defaults));
    }

    fn refuse_invalid_subjects(&mut self) {
        for name in ["", "__EMPTY", "a%01b", &"x".repeat(1024)] {
            let target = format!("/subjects/:{{c}}:{name}/versions");
            self.send("POST", &target, json!({ "schema": "\"int\"" }), Err(INVALID_SUBJECT));
        }
    }

    /// Looks a schema up with its aliases in another order.
    fn find_equivalent_schema(&mut self) {
        let schema = |aliases: [&str; 2]| {
            json!({ "type": "record", "name": "Payment", "doc": "\"paid\"", "aliases": aliases, "fields": [] })
                .to_string()
        };
        let registered = json!({ "id": 3, "version": 1 });
        let registration = json!({ "schema": schema(["A", "B"]), "version": 1 });
        self.send("POST", "/subjects/:{c}:payments/versions", registration, Ok(registered.clone()));
        self.send("POST", "/subjects/:{c}:payments", json!({ "schema": schema(["B", "A"]) }), Ok(registered));
        self.delete("/subjects/:{c}:payments", Ok(json!([1])));
        self.get("/subjects/:{c}:payments/versions", Err(SUBJECT_NOT_FOUND));
    }

    fn delete_latest_version(&mut self) {
        self.delete("/subjects/{s}/versions/latest", Ok(json!(2)));
        self.get("/subjects/{s}/versions", Ok(json!([1])));
        self.get("/subjects?subjectPrefix=:{c}:", Ok(json!([self.expand("{s}")])));
        self.get("/v1/metadata/maxIds", Ok(json!({ self.context.clone(): 3 })));
        self.delete("/contexts/{c}", Err(CONTEXT_NOT_EMPTY));
    }
}
