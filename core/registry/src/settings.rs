//! `/config` and `/mode`, of a subject or of a whole context.

use crate::body::{Body, wrong_type};
use crate::output::Object;
use crate::task::Asked;
use crate::{Code, Problem, Proposal, Response, contracts};
use highwater_core::coordinator::schemas::{Change, Compatibility, Mode, Settings, Subject};
use highwater_core::security::Operation;
use highwater_schema::json::{Json, shortened};

/// What a setting holds.
#[derive(Clone, Copy)]
enum Shape {
    Text,
    Flag,
    Metadata,
    RuleSet,
}

/// The settings beside the level.
const OTHERS: [(&str, Shape); 11] = [
    ("alias", Shape::Text),
    (Settings::GROUP, Shape::Text),
    ("compatibilityPolicy", Shape::Text),
    ("defaultMetadata", Shape::Metadata),
    ("defaultRuleSet", Shape::RuleSet),
    ("normalize", Shape::Flag),
    ("overrideMetadata", Shape::Metadata),
    ("overrideRuleSet", Shape::RuleSet),
    ("validateFields", Shape::Flag),
    ("validateNewSchemas", Shape::Flag),
    ("validateRules", Shape::Flag),
];

impl Asked {
    pub(crate) fn settings(&self, scope: &Subject) -> Result<Response, Problem> {
        self.demand_to_read(scope)?;
        let in_force = self.catalog.settings(scope);
        if self.takes_inherited(scope) {
            return Ok(describe(&in_force));
        }
        let not_set = || {
            Problem::new(
                Code::NoSettings,
                format!("Subject '{scope}' has no compatibility level of its own."),
            )
        };
        let own = self.catalog.own_settings(scope).ok_or_else(not_set)?;
        Ok(describe(&Settings { level: in_force.level, others: own.others.clone() }))
    }

    pub(crate) fn update_settings(&self, scope: &Subject) -> Result<Proposal, Problem> {
        self.demand_to_alter(scope)?;
        let body = Body::parse(&self.request.body)?;
        // People send back what they have read, and there the level has another name.
        let name = body.text("compatibility")?.or(body.text("compatibilityLevel")?);
        let mut update = Settings { level: name.map(level).transpose()?, ..Settings::default() };
        for (name, shape) in OTHERS {
            if let Some(value) = body.get(name) {
                update.others.insert(name.to_owned(), checked(name, shape, value)?.to_string());
            }
        }
        Ok(Proposal::new(Change::UpdateSettings(scope.clone(), update)))
    }

    pub(crate) fn delete_settings(&self, scope: &Subject) -> Result<Proposal, Problem> {
        self.demand_to_alter(scope)?;
        Ok(Proposal::new(Change::DeleteSettings(scope.clone())))
    }

    pub(crate) fn mode(&self, scope: &Subject) -> Result<Response, Problem> {
        self.demand_to_read(scope)?;
        if self.takes_inherited(scope) {
            return Ok(describe_mode(self.catalog.mode(scope)));
        }
        let not_set = || Problem::new(Code::NoMode, format!("Subject '{scope}' has no mode of its own."));
        self.catalog.own_mode(scope).map(describe_mode).ok_or_else(not_set)
    }

    pub(crate) fn set_mode(&self, scope: &Subject) -> Result<Proposal, Problem> {
        self.demand_to_alter(scope)?;
        let body = Body::parse(&self.request.body)?;
        let name = body.text("mode")?.unwrap_or_default();
        let mode =
            Mode::ALL.into_iter().find(|mode| mode.name().eq_ignore_ascii_case(name)).ok_or_else(|| {
                let known = Mode::ALL.map(Mode::name).join(", ");
                Problem::new(
                    Code::InvalidMode,
                    format!("'{}' is not a mode: use one of {known}.", shortened(name)),
                )
            })?;
        Ok(Proposal::new(Change::SetMode {
            scope: scope.clone(),
            mode,
            is_forced: self.request.flag("force"),
        }))
    }

    pub(crate) fn delete_mode(&self, scope: &Subject) -> Result<Proposal, Problem> {
        self.demand_to_alter(scope)?;
        Ok(Proposal::new(Change::DeleteMode(scope.clone())))
    }

    /// A context exists while it has subjects, so there is nothing to delete. Its ids stay taken.
    pub(crate) fn delete_context(&self, context: &Subject) -> Result<Response, Problem> {
        self.demand_to_alter(context)?;
        let first = self.catalog.subjects_from(context).next();
        if first.is_some_and(|(subject, _)| subject.context == context.context) {
            let message = format!("Context '{}' has subjects: delete them for good first.", context.context);
            return Err(Problem::new(Code::ContextNotEmpty, message));
        }
        Ok(Response { status: 204, ..Response::ok("") })
    }

    fn takes_inherited(&self, scope: &Subject) -> bool {
        scope.is_context() || self.request.flag("defaultToGlobal")
    }

    fn demand_to_read(&self, scope: &Subject) -> Result<(), Problem> {
        if scope.is_context() {
            return self.demand_on_cluster(Operation::DescribeConfigs);
        }
        self.demand(Operation::Describe, scope)
    }

    fn demand_to_alter(&self, scope: &Subject) -> Result<(), Problem> {
        if scope.is_context() {
            return self.demand_on_cluster(Operation::AlterConfigs);
        }
        self.demand(Operation::AlterConfigs, scope)
    }
}

fn level(name: &str) -> Result<Compatibility, Problem> {
    Compatibility::ALL.into_iter().find(|level| level.name().eq_ignore_ascii_case(name)).ok_or_else(|| {
        let known = Compatibility::ALL.map(Compatibility::name).join(", ");
        Problem::new(
            Code::InvalidLevel,
            format!("'{}' is not a compatibility level: use one of {known}.", shortened(name)),
        )
    })
}

fn checked(name: &str, shape: Shape, value: &Json) -> Result<Json, Problem> {
    match shape {
        Shape::Text if value.as_str().is_none() => Err(wrong_type(name, "a string", value)),
        Shape::Flag if value.as_bool().is_none() => Err(wrong_type(name, "true or false", value)),
        Shape::Text | Shape::Flag => Ok(value.clone()),
        Shape::Metadata => contracts::metadata(value),
        Shape::RuleSet => contracts::rule_set(value),
    }
}

fn with_others(object: Object, settings: &Settings) -> Response {
    Response::ok(
        settings.others.iter().fold(object, |object, (name, json)| object.value(name, json)).finish(),
    )
}

pub(crate) fn describe(settings: &Settings) -> Response {
    with_others(Object::new().text("compatibilityLevel", settings.level.unwrap_or_default().name()), settings)
}

/// The response to a change repeats the request.
pub(crate) fn describe_update(update: &Settings) -> Response {
    match update.level {
        Some(level) => with_others(Object::new().text("compatibility", level.name()), update),
        None => with_others(Object::new(), update),
    }
}

pub(crate) fn describe_mode(mode: Mode) -> Response {
    Response::ok(Object::new().text("mode", mode.name()).finish())
}
