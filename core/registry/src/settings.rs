//! Handles the `/config` and `/mode` routes. Their scope is either one subject or an entire context.

use crate::body::{JsonBody, wrong_type};
use crate::output::{JsonObjectWriter, json_array, json_string};
use crate::task::RequestContext;
use crate::{ChangeProposal, RegistryApiError, RegistryErrorCode, RegistryResponse, contracts, validation};
use highwater_core::coordinator::schemas::{
    Compatibility, RegistryMode, SchemaChange, Subject, SubjectSettings,
};
use highwater_core::security::{Operation, Resource};
use highwater_schema::json::{Json, shortened};

/// The type of value that a registry setting accepts.
#[derive(Clone, Copy)]
enum SettingType {
    Text,
    Flag,
    Policy,
    Metadata,
    RuleSet,
}

/// The name and value type of each setting other than the compatibility level.
const OTHER_SETTINGS: [(&str, SettingType); 12] = [
    ("alias", SettingType::Text),
    ("aliasForDeks", SettingType::Text),
    (SubjectSettings::GROUP, SettingType::Text),
    ("compatibilityPolicy", SettingType::Policy),
    ("defaultMetadata", SettingType::Metadata),
    ("defaultRuleSet", SettingType::RuleSet),
    ("normalize", SettingType::Flag),
    ("overrideMetadata", SettingType::Metadata),
    ("overrideRuleSet", SettingType::RuleSet),
    ("validateFields", SettingType::Flag),
    ("validateNewSchemas", SettingType::Flag),
    ("validateRules", SettingType::Flag),
];

impl RequestContext {
    pub(crate) fn settings(&self, scope: &Subject) -> Result<RegistryResponse, RegistryApiError> {
        self.authorize_read(scope)?;
        let effective = self.catalog.settings(scope);
        if self.should_report_inherited(scope) {
            return Ok(self.settings_response(scope, &effective));
        }
        let not_set = || {
            RegistryApiError::new(
                RegistryErrorCode::NoSettings,
                format!("Subject '{scope}' has no compatibility level of its own."),
            )
        };
        let own = self.catalog.own_settings(scope).ok_or_else(not_set)?;
        Ok(self.settings_response(
            scope,
            &SubjectSettings { level: effective.level, others: own.others.clone() },
        ))
    }

    fn settings_response(&self, scope: &Subject, settings: &SubjectSettings) -> RegistryResponse {
        let own = self.catalog.own_settings(scope).cloned().unwrap_or_default();
        let others =
            settings.others.keys().map(String::as_str).filter(|name| !own.others.contains_key(*name));
        let object = self.start_response(others.chain(own.level.is_none().then_some("compatibilityLevel")));
        RegistryResponse::ok(describe_settings(object, settings))
    }

    /// Starts the JSON object of a `/config` or `/mode` response. If the request has `listInherited=true`, adds
    /// the field `inherited` with `names`: the settings that the subject or context inherits rather than sets
    /// itself. A client that copies this registry into another uses the list to keep those settings inherited
    /// in the copy.
    fn start_response<'a>(&self, names: impl IntoIterator<Item = &'a str>) -> JsonObjectWriter {
        if !self.request.flag("listInherited") {
            return JsonObjectWriter::new();
        }
        JsonObjectWriter::new().value("inherited", json_array(names.into_iter().map(json_string)))
    }

    pub(crate) fn update_settings(&self, scope: &Subject) -> Result<ChangeProposal, RegistryApiError> {
        self.authorize_alter(scope)?;
        let body = JsonBody::parse(&self.request.body)?;
        // Users may send back the body of a GET response, where the level is named `compatibilityLevel`.
        let name = body.text("compatibility")?.or(body.text("compatibilityLevel")?);
        let mut update =
            SubjectSettings { level: name.map(parse_level).transpose()?, ..SubjectSettings::default() };
        for (name, setting_type) in OTHER_SETTINGS {
            if let Some(value) = body.get(name) {
                update
                    .others
                    .insert(name.to_owned(), validate_setting(name, setting_type, value)?.to_string());
            }
        }
        let mut cleared = Vec::from_iter(
            OTHER_SETTINGS.map(|(name, _)| name).into_iter().filter(|name| body.is_null(name)),
        );
        if update.level.is_none() && body.is_null(SubjectSettings::LEVEL) {
            cleared.push(SubjectSettings::LEVEL);
        }
        Ok(ChangeProposal::new(SchemaChange::UpdateSettings { scope: scope.clone(), update, cleared }))
    }

    pub(crate) fn delete_settings(&self, scope: &Subject) -> Result<ChangeProposal, RegistryApiError> {
        self.authorize_alter(scope)?;
        if !scope.is_context() && self.catalog.own_settings(scope).is_none() {
            return Err(RegistryApiError::subject_not_found(scope));
        }
        let subjects = self.recursively_cleared_subjects(scope, self.catalog.scopes_with_settings())?;
        Ok(ChangeProposal::with_response_text(
            SchemaChange::DeleteSettings(scope.clone(), subjects),
            describe_settings(JsonObjectWriter::new(), &self.catalog.settings(scope)),
        ))
    }

    pub(crate) fn mode(&self, scope: &Subject) -> Result<RegistryResponse, RegistryApiError> {
        self.authorize_read(scope)?;
        let not_set = || {
            RegistryApiError::new(
                RegistryErrorCode::NoMode,
                format!("Subject '{scope}' has no mode of its own."),
            )
        };
        let mode = self.reported_mode(scope).ok_or_else(not_set)?;
        let object = self.start_response(self.catalog.own_mode(scope).is_none().then_some("mode"));
        Ok(RegistryResponse::ok(object.text("mode", mode.name()).finish()))
    }

    fn reported_mode(&self, scope: &Subject) -> Option<RegistryMode> {
        if self.should_report_inherited(scope) {
            Some(self.catalog.mode(scope))
        } else {
            self.catalog.own_mode(scope)
        }
    }

    pub(crate) fn set_mode(&self, scope: &Subject) -> Result<ChangeProposal, RegistryApiError> {
        self.authorize_alter(scope)?;
        let body = JsonBody::parse(&self.request.body)?;
        // A non-empty body without `mode` is more likely a typo than a request to clear the mode.
        if body.is_null("mode") || body.is_empty() {
            return Ok(ChangeProposal::with_response_text(
                SchemaChange::DeleteMode(scope.clone(), Vec::new()),
                describe_mode(None),
            ));
        }
        let name = body.text("mode")?.unwrap_or_default();
        let mode = RegistryMode::ALL
            .into_iter()
            .find(|mode| mode.name().eq_ignore_ascii_case(name))
            .ok_or_else(|| {
                let known = RegistryMode::ALL.map(RegistryMode::name).join(", ");
                RegistryApiError::new(
                    RegistryErrorCode::InvalidMode,
                    format!("'{}' is not a mode: use one of {known}.", shortened(name)),
                )
            })?;
        if mode == RegistryMode::Forward && !is_global(scope) {
            // Confluent's API tests compare this exact message.
            return Err(RegistryApiError::new(
                RegistryErrorCode::InvalidMode,
                "Forward mode only supported on global level",
            ));
        }
        Ok(ChangeProposal::new(SchemaChange::SetMode {
            scope: scope.clone(),
            mode,
            is_forced: self.request.flag("force"),
        }))
    }

    pub(crate) fn delete_mode(&self, scope: &Subject) -> Result<ChangeProposal, RegistryApiError> {
        self.authorize_alter(scope)?;
        let previous_mode = self.catalog.own_mode(scope).or_else(|| self.reported_mode(scope));
        if previous_mode.is_none() && !scope.is_context() {
            return Err(RegistryApiError::subject_not_found(scope));
        }
        let subjects = self.recursively_cleared_subjects(scope, self.catalog.scopes_with_mode())?;
        Ok(ChangeProposal::with_response_text(
            SchemaChange::DeleteMode(scope.clone(), subjects),
            describe_mode(previous_mode),
        ))
    }

    /// Returns the subjects among `configured_scopes` whose own settings or mode a `DELETE` with
    /// `recursive=true` clears together with those of the context `scope`. The result is empty without that
    /// parameter, or if `scope` is a subject. Fails unless the client has `AlterConfigs` permission on each
    /// returned subject's topic.
    fn recursively_cleared_subjects<'a>(
        &self,
        scope: &Subject,
        configured_scopes: impl Iterator<Item = &'a Subject>,
    ) -> Result<Vec<Subject>, RegistryApiError> {
        if !scope.is_context() || !self.request.flag("recursive") {
            return Ok(Vec::new());
        }
        let subjects = Vec::from_iter(
            configured_scopes.filter(|other| other.context == scope.context && *other != scope).cloned(),
        );
        for subject in &subjects {
            // The error message omits the subject's name, which the client may not be authorized to see.
            self.authorize(Operation::AlterConfigs, Resource::topic(subject.topic()), &|| {
                "recursive=true needs the alter-configs permission on the topic of each subject that it clears.".to_owned()
            })?;
        }
        Ok(subjects)
    }

    /// Handles the deletion of a context, which fails if the context still has subjects. A context exists only
    /// while it has subjects, so nothing is actually deleted, and its schema ids remain reserved.
    pub(crate) fn delete_context(&self, context: &Subject) -> Result<RegistryResponse, RegistryApiError> {
        self.authorize_alter(context)?;
        let first = self.catalog.subjects_from(context).next();
        if first.is_some_and(|(subject, _)| subject.context == context.context) {
            let message = format!("Context '{}' has subjects: delete them for good first.", context.context);
            return Err(RegistryApiError::new(RegistryErrorCode::ContextNotEmpty, message));
        }
        Ok(RegistryResponse { status: 204, ..RegistryResponse::ok("") })
    }

    fn should_report_inherited(&self, scope: &Subject) -> bool {
        let is_default_context = scope.is_context() && scope.is_in_default_context();
        is_default_context || is_global(scope) || self.request.flag("defaultToGlobal")
    }

    fn authorize_read(&self, scope: &Subject) -> Result<(), RegistryApiError> {
        if scope.is_context() {
            return self.authorize_cluster(Operation::DescribeConfigs);
        }
        self.authorize_subject(Operation::Describe, scope)
    }

    fn authorize_alter(&self, scope: &Subject) -> Result<(), RegistryApiError> {
        if scope.is_context() {
            return self.authorize_cluster(Operation::AlterConfigs);
        }
        self.authorize_subject(Operation::AlterConfigs, scope)
    }
}

fn is_global(scope: &Subject) -> bool {
    scope.is_context() && &*scope.context == Subject::GLOBAL_CONTEXT
}

fn parse_level(name: &str) -> Result<Compatibility, RegistryApiError> {
    Compatibility::ALL.into_iter().find(|level| level.name().eq_ignore_ascii_case(name)).ok_or_else(|| {
        let known = Compatibility::ALL.map(Compatibility::name).join(", ");
        RegistryApiError::new(
            RegistryErrorCode::InvalidLevel,
            format!("'{}' is not a compatibility level: use one of {known}.", shortened(name)),
        )
    })
}

fn validate_setting(name: &str, setting_type: SettingType, value: &Json) -> Result<Json, RegistryApiError> {
    let is_policy = |text: &str| ["STRICT", "LENIENT"].iter().any(|known| known.eq_ignore_ascii_case(text));
    match setting_type {
        SettingType::Text if value.as_str().is_none() => Err(wrong_type(name, "a string", value)),
        SettingType::Flag if value.as_bool().is_none() => Err(wrong_type(name, "true or false", value)),
        SettingType::Policy if !value.as_str().is_some_and(is_policy) => {
            Err(wrong_type(name, "STRICT or LENIENT", value))
        }
        SettingType::Text | SettingType::Flag | SettingType::Policy => Ok(value.clone()),
        SettingType::Metadata => contracts::parse_metadata(value),
        SettingType::RuleSet => {
            let rule_set = contracts::parse_rule_set(value)?;
            validation::validate_rules(Some(&rule_set))?;
            Ok(rule_set)
        }
    }
}

fn finish_with_other_settings(object: JsonObjectWriter, settings: &SubjectSettings) -> String {
    settings.others.iter().fold(object, |object, (name, json)| object.value(name, json)).finish()
}

fn describe_settings(object: JsonObjectWriter, settings: &SubjectSettings) -> String {
    finish_with_other_settings(
        object.text("compatibilityLevel", settings.level.unwrap_or_default().name()),
        settings,
    )
}

/// Serializes the response to a settings update. Like the request, this response names the level
/// `compatibility` rather than `compatibilityLevel`.
pub(crate) fn describe_update(update: &SubjectSettings) -> String {
    match update.level {
        Some(level) => {
            finish_with_other_settings(JsonObjectWriter::new().text("compatibility", level.name()), update)
        }
        None => finish_with_other_settings(JsonObjectWriter::new(), update),
    }
}

pub(crate) fn describe_mode(mode: Option<RegistryMode>) -> String {
    mode.map_or_else(JsonObjectWriter::new, |mode| JsonObjectWriter::new().text("mode", mode.name())).finish()
}
