//! Holds a new schema against earlier versions, one version in each step.

use crate::output::{Object, array, string};
use crate::sources::parse_stored;
use crate::task::{Asked, Stage};
use crate::{Code, Problem, Proposal, Response, contracts, validation};
use highwater_core::coordinator::schemas::{Settings, Subject, Version};
use highwater_schema::json::Json;
use highwater_schema::{Level, Policy, Schema};

/// How much of the earlier schema a refusal quotes.
const QUOTED_CHARS_MAX: usize = 500;

/// What follows if the schema fits.
pub(crate) enum Purpose {
    /// The client is told so.
    Check,
    /// It becomes a version.
    Register(Proposal),
}

pub(crate) struct Comparison {
    subject: Subject,
    new: Schema,
    level: Level,
    policy: Policy,
    validates_fields: bool,
    /// Those that are not compared yet, oldest first.
    earlier: Vec<(i32, Version)>,
    purpose: Purpose,
}

impl Comparison {
    /// The level takes all of `earlier`, the last one, or none.
    pub(crate) fn new(
        subject: Subject,
        new: Schema,
        settings: &Settings,
        mut earlier: Vec<(i32, Version)>,
        purpose: Purpose,
    ) -> Self {
        let level: Level =
            settings.level.unwrap_or_default().name().parse().expect("both crates have the seven levels");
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

    /// Like Confluent's registry, it begins with the newest version and stops at the first that does not fit.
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

    /// The details follow the objections, in the form in which tools know them from Confluent's registry.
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
        // Both directions may have found the same.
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
    /// The answer to a check.
    pub(crate) fn verdict(&self, messages: &[String]) -> Response {
        let mut object = Object::new().value("is_compatible", messages.is_empty());
        if self.request.flag("verbose") {
            object = object.value("messages", array(messages.iter().map(|message| string(message))));
        }
        Response::ok(object.finish())
    }
}
