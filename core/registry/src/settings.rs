//! Handles the `/config` and `/mode` routes. Their scope is either one subject or an entire context.

use crate::body::{Body, wrong_type};
use crate::output::{Object, array, string};
use crate::task::Asked;
use crate::{Code, Problem, Proposal, Response, contracts, validation};
use highwater_core::coordinator::schemas::{Change, Compatibility, Mode, Settings, Subject};
use highwater_core::security::{Operation, Resource};
use highwater_schema::json::{Json, shortened};

/// The type of value that a registry setting accepts.
#[derive(Clone, Copy)]
enum Shape {
    Text,
    Flag,
    Policy,
    Metadata,
    RuleSet,
}

/// The name and value type of each setting other than the compatibility level.
const OTHERS: [(&str, Shape); 12] = [
    ("alias", Shape::Text),
    ("aliasForDeks", Shape::Text),
    (Settings::GROUP, Shape::Text),
    ("compatibilityPolicy", Shape::Policy),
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
            return Ok(self.show_settings(scope, &in_force));
        }
        let not_set = || {
            Problem::new(
                Code::NoSettings,
                format!("Subject '{scope}' has no compatibility level of its own."),
            )
        };
        let own = self.catalog.own_settings(scope).ok_or_else(not_set)?;
        Ok(self.show_settings(scope, &Settings { level: in_force.level, others: own.others.clone() }))
    }

    fn show_settings(&self, scope: &Subject, shown: &Settings) -> Response {
        let own = self.catalog.own_settings(scope).cloned().unwrap_or_default();
        let others = shown.others.keys().map(String::as_str).filter(|name| !own.others.contains_key(*name));
        let object = self.naming_inherited(others.chain(own.level.is_none().then_some("compatibilityLevel")));
        Response::ok(describe(object, shown))
    }

    /// Starts the JSON object of a response. With `listInherited=true`, the object lists `names` as the
    /// inherited fields. An import requests this list so that the same fields are inherited in the target
    /// registry.
    fn naming_inherited<'a>(&self, names: impl IntoIterator<Item = &'a str>) -> Object {
        if !self.request.flag("listInherited") {
            return Object::new();
        }
        Object::new().value("inherited", array(names.into_iter().map(string)))
    }

    pub(crate) fn update_settings(&self, scope: &Subject) -> Result<Proposal, Problem> {
        self.demand_to_alter(scope)?;
        let body = Body::parse(&self.request.body)?;
        // Users may send back the body of a GET response, where the level is named `compatibilityLevel`.
        let name = body.text("compatibility")?.or(body.text("compatibilityLevel")?);
        let mut update = Settings { level: name.map(level).transpose()?, ..Settings::default() };
        for (name, shape) in OTHERS {
            if let Some(value) = body.get(name) {
                update.others.insert(name.to_owned(), checked(name, shape, value)?.to_string());
            }
        }
        let mut cleared =
            Vec::from_iter(OTHERS.map(|(name, _)| name).into_iter().filter(|name| body.is_null(name)));
        if update.level.is_none() && body.is_null(Settings::LEVEL) {
            cleared.push(Settings::LEVEL);
        }
        Ok(Proposal::new(Change::UpdateSettings { scope: scope.clone(), update, cleared }))
    }

    pub(crate) fn delete_settings(&self, scope: &Subject) -> Result<Proposal, Problem> {
        self.demand_to_alter(scope)?;
        if !scope.is_context() && self.catalog.own_settings(scope).is_none() {
            return Err(Problem::subject_not_found(scope));
        }
        let subjects = self.cleared_with(scope, self.catalog.scopes_with_settings())?;
        Ok(Proposal::clear(
            Change::DeleteSettings(scope.clone(), subjects),
            describe(Object::new(), &self.catalog.settings(scope)),
        ))
    }

    pub(crate) fn mode(&self, scope: &Subject) -> Result<Response, Problem> {
        self.demand_to_read(scope)?;
        let not_set = || Problem::new(Code::NoMode, format!("Subject '{scope}' has no mode of its own."));
        let mode = self.shown_mode(scope).ok_or_else(not_set)?;
        let object = self.naming_inherited(self.catalog.own_mode(scope).is_none().then_some("mode"));
        Ok(Response::ok(object.text("mode", mode.name()).finish()))
    }

    fn shown_mode(&self, scope: &Subject) -> Option<Mode> {
        if self.takes_inherited(scope) {
            Some(self.catalog.mode(scope))
        } else {
            self.catalog.own_mode(scope)
        }
    }

    pub(crate) fn set_mode(&self, scope: &Subject) -> Result<Proposal, Problem> {
        self.demand_to_alter(scope)?;
        let body = Body::parse(&self.request.body)?;
        // A non-empty body without `mode` is more likely a typo than a request to clear the mode.
        if body.is_null("mode") || body.is_empty() {
            return Ok(Proposal::clear(Change::DeleteMode(scope.clone(), Vec::new()), describe_mode(None)));
        }
        let name = body.text("mode")?.unwrap_or_default();
        let mode =
            Mode::ALL.into_iter().find(|mode| mode.name().eq_ignore_ascii_case(name)).ok_or_else(|| {
                let known = Mode::ALL.map(Mode::name).join(", ");
                Problem::new(
                    Code::InvalidMode,
                    format!("'{}' is not a mode: use one of {known}.", shortened(name)),
                )
            })?;
        if mode == Mode::Forward && !is_global(scope) {
            // Confluent's API tests compare this exact message.
            return Err(Problem::new(Code::InvalidMode, "Forward mode only supported on global level"));
        }
        Ok(Proposal::new(Change::SetMode {
            scope: scope.clone(),
            mode,
            is_forced: self.request.flag("force"),
        }))
    }

    pub(crate) fn delete_mode(&self, scope: &Subject) -> Result<Proposal, Problem> {
        self.demand_to_alter(scope)?;
        let before = self.catalog.own_mode(scope).or_else(|| self.shown_mode(scope));
        if before.is_none() && !scope.is_context() {
            return Err(Problem::subject_not_found(scope));
        }
        let subjects = self.cleared_with(scope, self.catalog.scopes_with_mode())?;
        Ok(Proposal::clear(Change::DeleteMode(scope.clone(), subjects), describe_mode(before)))
    }

    /// Returns the subjects among `configured_scopes` that `recursive=true` clears together with the context
    /// `scope`. Fails unless the client has `AlterConfigs` permission on each subject's topic.
    fn cleared_with<'a>(
        &self,
        scope: &Subject,
        all: impl Iterator<Item = &'a Subject>,
    ) -> Result<Vec<Subject>, Problem> {
        if !scope.is_context() || !self.request.flag("recursive") {
            return Ok(Vec::new());
        }
        let subjects =
            Vec::from_iter(all.filter(|other| other.context == scope.context && *other != scope).cloned());
        for subject in &subjects {
            // The error message omits the subject's name, which the client may not be authorized to see.
            self.demand_on(Operation::AlterConfigs, Resource::topic(subject.topic()), &|| {
                "recursive=true needs the alter-configs permission on the topic of each subject that it clears.".to_owned()
            })?;
        }
        Ok(subjects)
    }

    /// Handles the deletion of a context, which fails if the context still has subjects. A context exists only
    /// while it has subjects, so nothing is actually deleted, and its schema ids remain reserved.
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
        let is_default_context = scope.is_context() && scope.is_in_default_context();
        is_default_context || is_global(scope) || self.request.flag("defaultToGlobal")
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

fn is_global(scope: &Subject) -> bool {
    scope.is_context() && &*scope.context == Subject::GLOBAL_CONTEXT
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
    let is_policy = |text: &str| ["STRICT", "LENIENT"].iter().any(|known| known.eq_ignore_ascii_case(text));
    match shape {
        Shape::Text if value.as_str().is_none() => Err(wrong_type(name, "a string", value)),
        Shape::Flag if value.as_bool().is_none() => Err(wrong_type(name, "true or false", value)),
        Shape::Policy if !value.as_str().is_some_and(is_policy) => {
            Err(wrong_type(name, "STRICT or LENIENT", value))
        }
        Shape::Text | Shape::Flag | Shape::Policy => Ok(value.clone()),
        Shape::Metadata => contracts::metadata(value),
        Shape::RuleSet => {
            let rule_set = contracts::rule_set(value)?;
            validation::rules(Some(&rule_set))?;
            Ok(rule_set)
        }
    }
}

fn with_others(object: Object, settings: &Settings) -> String {
    settings.others.iter().fold(object, |object, (name, json)| object.value(name, json)).finish()
}

fn describe(object: Object, settings: &Settings) -> String {
    with_others(object.text("compatibilityLevel", settings.level.unwrap_or_default().name()), settings)
}

/// Serializes the response to a settings update. Like the request, this response names the level
/// `compatibility` rather than `compatibilityLevel`.
pub(crate) fn describe_update(update: &Settings) -> String {
    match update.level {
        Some(level) => with_others(Object::new().text("compatibility", level.name()), update),
        None => with_others(Object::new(), update),
    }
}

pub(crate) fn describe_mode(mode: Option<Mode>) -> String {
    mode.map_or_else(Object::new, |mode| Object::new().text("mode", mode.name())).finish()
}
