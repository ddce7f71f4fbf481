//! Holds a new schema against earlier versions, one version in each step.

use crate::output::{Object, array, string};
use crate::sources::parse_stored;
use crate::task::{Asked, Stage};
use crate::{Code, Problem, Proposal, Response};
use highwater_core::coordinator::schemas::{Settings, Subject, Version};
use highwater_schema::{Level, Schema, check};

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
    /// Those that are not compared yet, oldest first.
    earlier: Vec<(i32, Version)>,
    purpose: Purpose,
}

impl Comparison {
    /// The level takes all of `earlier`, the last one, or none.
    pub(crate) fn begin(
        subject: Subject,
        new: Schema,
        settings: &Settings,
        mut earlier: Vec<(i32, Version)>,
        purpose: Purpose,
    ) -> Stage {
        let level: Level =
            settings.level.unwrap_or_default().name().parse().expect("both crates have the seven levels");
        if level == Level::None {
            earlier.clear();
        } else if !level.is_transitive() {
            earlier = Vec::from_iter(earlier.pop());
        }
        Stage::Comparing(Box::new(Self { subject, new, level, earlier, purpose }))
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
                    "Version {number} of subject '{subject}' cannot be compared. {}",
                    problem.message
                );
                Problem::new(problem.code, message)
            })?;
        let findings = check(*level, &self.new, &[&old]);
        if findings.is_empty() {
            return Ok(Stage::Comparing(self));
        }
        let messages =
            findings.iter().map(|(_, finding)| format!("{finding} ({}, version {number})", finding.code));
        let messages: Vec<String> = messages.collect();
        if let Purpose::Check = self.purpose {
            return Ok(asked.verdict(&messages).into());
        }
        let message = format!(
            "The schema is incompatible with an earlier schema of subject '{subject}' at level {level}: {}",
            messages.join("; ")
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
