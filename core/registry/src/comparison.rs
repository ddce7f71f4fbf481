//! Checks a new schema for compatibility with a subject's earlier versions. Each task step compares one
//! version.

use crate::output::{Object, array, string};
use crate::sources::parse_stored;
use crate::task::{Asked, Stage};
use crate::{Code, Problem, Proposal, Response, contracts, validation};
use highwater_core::coordinator::schemas::{Settings, Subject, Version};
use highwater_schema::json::Json;
use highwater_schema::{Level, Policy, Schema};

/// The maximum number of characters of the earlier schema that an incompatibility message quotes.
const QUOTED_CHARS_MAX: usize = 500;

/// The purpose of a compatibility check, which determines what happens if the schema is compatible.
pub(crate) enum Purpose {
    /// Only report the result to the client.
    Check,
    /// Register the schema as a new version by submitting this proposal.
    Register(Proposal),
}

/// A compatibility check in progress, which compares a new schema with one earlier version per step.
pub(crate) struct Comparison {
    subject: Subject,
    new: Schema,
    level: Level,
    policy: Policy,
    validates_fields: bool,
    /// The earlier versions that remain to be compared, oldest first.
    earlier: Vec<(i32, Version)>,
    purpose: Purpose,
}

impl Comparison {
    /// Creates a check of `new_schema`. The compatibility level selects which of `earlier_versions` are
    /// compared: all for a transitive level, none for `NONE`, and otherwise only the last.
    pub(crate) fn new(
        subject: Subject,
        new: Schema,
        settings: &Settings,
        mut earlier: Vec<(i32, Version)>,
        purpose: Purpose,
    ) -> Self {
        let level: Level =
            settings.level.unwrap_or_default().name().parse().expect("both crates define the same seven compatibility levels");
        if level == Level::None {
            earlier.clear();
        } else if !level.is_transitive() {
            earlier = Vec::from_iter(earlier.pop());
        }
        let policy = match contracts::setting(settings, "compatibilityPolicy").as_ref().and_then(Json::as_str)
        {
            Some(name) if name.eq_ignore_ascii_case("LENIENT") => Policy::Lenient,
            _ => Policy::Strict,
        };
        Self {
            subject,
            new,
            level,
            policy,
            validates_fields: validation::validates_fields(settings),
            earlier,
            purpose,
        }
    }

    /// Compares the new schema with the next earlier version, and returns the task's next stage. Like
    /// Confluent's registry, the check starts with the newest version and stops at the first incompatible one.
    pub(crate) fn step(mut self: Box<Self>, asked: &Asked) -> Result<Stage, Problem> {
        let Some((number, version)) = self.earlier.pop() else {
            return Ok(match self.purpose {
                Purpose::Check => asked.verdict(&[]).into(),
                Purpose::Register(proposal) => proposal.into(),
            });
        };
        let Self { subject, level, .. } = &*self;
        let old = parse_stored(&asked.catalog, &subject.context, asked.schema_of(subject, version)?)
            .map_err(|problem| {
                let message = format!(
                    "Version {number} of subject '{subject}' cannot be compared: delete it, or set the level to NONE. {}",
                    problem.message
                );
                Problem::new(problem.code, message)
            })?;
        let findings =
            level.directions().iter().flat_map(|direction| self.new.follows(&old, *direction, self.policy));
        let objections =
            Vec::from_iter(findings.map(|finding| format!("{finding} ({}, version {number})", finding.code)));
        if objections.is_empty() {
            return Ok(Stage::Comparing(self));
        }
        let quoted: String = old.text().chars().take(QUOTED_CHARS_MAX).collect();
        let cut = if quoted.len() < old.text().len() { "..." } else { "" };
        self.refuse(
            asked,
            objections,
            vec![format!("{{oldSchemaVersion: {number}}}"), format!("{{oldSchema: '{quoted}{cut}'}}")],
        )
    }

    /// Ends the check as incompatible: a report-only check returns a negative result, and a registration fails
    /// with an error. `details` are appended to `incompatibilities`, in the format that tools expect from
    /// Confluent's registry.
    pub(crate) fn refuse(
        &self,
        asked: &Asked,
        mut objections: Vec<String>,
        mut details: Vec<String>,
    ) -> Result<Stage, Problem> {
        let Self { subject, level, validates_fields, .. } = self;
        details.push(format!("{{validateFields: '{validates_fields}', compatibility: '{level}'}}"));
        if let Purpose::Check = self.purpose {
            return Ok(asked.verdict(&[objections, details].concat()).into());
        }
        // The forward and backward checks may report the same incompatibility.
        objections.dedup();
        let message = format!(
            "The schema is incompatible with an earlier schema of subject '{subject}' at level {level}: {}. Details: [{}]",
            objections.join("; "),
            details.join(", ")
        );
        Err(Problem::new(Code::Incompatible, message))
    }
}

impl Asked {
    /// Builds the response to a compatibility check. The schema is compatible if `messages` is empty. Only a
    /// `verbose` request receives the messages.
    pub(crate) fn verdict(&self, messages: &[String]) -> Response {
        let mut object = Object::new().value("is_compatible", messages.is_empty());
        if self.request.flag("verbose") {
            object = object.value("messages", array(messages.iter().map(|message| string(message))));
        }
        Response::ok(object.finish())
    }
}
