//! Checks a new schema for compatibility with a subject's earlier versions. Each task step compares one
//! version.

use crate::output::{JsonObjectWriter, json_array, json_string};
use crate::sources::parse_stored;
use crate::task::{RequestContext, TaskStage};
use crate::{ChangeProposal, RegistryApiError, RegistryErrorCode, RegistryResponse, contracts, validation};
use highwater_core::coordinator::schemas::{Subject, SubjectSettings, SubjectVersion};
use highwater_schema::json::Json;
use highwater_schema::{CompatibilityLevel, CompatibilityPolicy, Schema};

/// The maximum number of characters of the earlier schema that an incompatibility message quotes.
const QUOTED_CHARS_MAX: usize = 500;

/// The purpose of a compatibility check, which determines what happens if the schema is compatible.
pub(crate) enum CheckPurpose {
    /// Only report the result to the client.
    ReportOnly,
    /// The check is part of a registration. If the schema is compatible, the broker submits this proposal to
    /// the registry's coordinator, which stores the schema as a new version.
    Register(ChangeProposal),
}

/// A compatibility check in progress, which compares a new schema with one earlier version per step.
pub(crate) struct CompatibilityCheck {
    subject: Subject,
    new_schema: Schema,
    level: CompatibilityLevel,
    policy: CompatibilityPolicy,
    validate_fields: bool,
    /// The subject's earlier versions that remain to be compared with the new schema, oldest first. Each is
    /// paired with its version number.
    earlier_versions: Vec<(i32, SubjectVersion)>,
    purpose: CheckPurpose,
}

impl CompatibilityCheck {
    /// Creates a check of `new_schema`. The compatibility level selects which of `earlier_versions` are
    /// compared: all for a transitive level, none for `NONE`, and otherwise only the last.
    pub(crate) fn new(
        subject: Subject,
        new_schema: Schema,
        settings: &SubjectSettings,
        mut earlier_versions: Vec<(i32, SubjectVersion)>,
        purpose: CheckPurpose,
    ) -> Self {
        debug_assert!(earlier_versions.is_sorted_by(|a, b| a.0 < b.0), "versions are ordered oldest first");
        let level: CompatibilityLevel = settings
            .level
            .unwrap_or_default()
            .name()
            .parse()
            .expect("both crates define the same seven compatibility levels");
        if level == CompatibilityLevel::None {
            earlier_versions.clear();
        } else if !level.is_transitive() {
            earlier_versions = Vec::from_iter(earlier_versions.pop());
        }
        let policy = match contracts::setting(settings, "compatibilityPolicy").as_ref().and_then(Json::as_str)
        {
            Some(name) if name.eq_ignore_ascii_case("LENIENT") => CompatibilityPolicy::Lenient,
            _ => CompatibilityPolicy::Strict,
        };
        Self {
            subject,
            new_schema,
            level,
            policy,
            validate_fields: validation::should_validate_fields(settings),
            earlier_versions,
            purpose,
        }
    }

    /// Advances the check by comparing the new schema with one earlier version, newest first. Returns the
    /// request's next `TaskStage`:
    ///
    /// - If the version is compatible: this check, which the caller must step again.
    /// - If no version was left to compare: a positive response for a report-only check, or the proposal to
    ///   store the schema for a registration.
    /// - If the version is incompatible: a negative response for a report-only check. A registration fails with
    ///   an error instead. Like Confluent's registry, the check stops at the first incompatible version.
    pub(crate) fn step(
        mut self: Box<Self>,
        request_context: &RequestContext,
    ) -> Result<TaskStage, RegistryApiError> {
        let Some((number, version)) = self.earlier_versions.pop() else {
            return Ok(match self.purpose {
                CheckPurpose::ReportOnly => request_context.compatibility_response(&[]).into(),
                CheckPurpose::Register(proposal) => proposal.into(),
            });
        };
        let Self { subject, level, .. } = &*self;
        let old = parse_stored(&request_context.catalog, &subject.context, request_context.schema_of(subject, version)?)
            .map_err(|error| {
                let message = format!(
                    "Version {number} of subject '{subject}' cannot be compared: delete it, or set the level to NONE. {}",
                    error.message
                );
                RegistryApiError::new(error.code, message)
            })?;
        let findings = level
            .directions()
            .iter()
            .flat_map(|direction| self.new_schema.check_compatibility(&old, *direction, self.policy));
        let incompatibilities =
            Vec::from_iter(findings.map(|finding| format!("{finding} ({}, version {number})", finding.code)));
        if incompatibilities.is_empty() {
            return Ok(TaskStage::Comparing(self));
        }
        let quoted: String = old.text().chars().take(QUOTED_CHARS_MAX).collect();
        let ellipsis = if quoted.len() < old.text().len() { "..." } else { "" };
        self.reject(
            request_context,
            incompatibilities,
            vec![format!("{{oldSchemaVersion: {number}}}"), format!("{{oldSchema: '{quoted}{ellipsis}'}}")],
        )
    }

    /// Ends the check as incompatible: a report-only check returns a negative result, and a registration fails
    /// with an error. `details` are appended to `incompatibilities`, in the format that tools expect from
    /// Confluent's registry.
    pub(crate) fn reject(
        &self,
        request_context: &RequestContext,
        mut incompatibilities: Vec<String>,
        mut details: Vec<String>,
    ) -> Result<TaskStage, RegistryApiError> {
        assert!(!incompatibilities.is_empty(), "a rejection names at least one incompatibility");
        let Self { subject, level, validate_fields, .. } = self;
        details.push(format!("{{validateFields: '{validate_fields}', compatibility: '{level}'}}"));
        if let CheckPurpose::ReportOnly = self.purpose {
            return Ok(request_context.compatibility_response(&[incompatibilities, details].concat()).into());
        }
        // The forward and backward checks may report the same incompatibility.
        incompatibilities.dedup();
        let message = format!(
            "The schema is incompatible with an earlier schema of subject '{subject}' at level {level}: {}. Details: [{}]",
            incompatibilities.join("; "),
            details.join(", ")
        );
        Err(RegistryApiError::new(RegistryErrorCode::Incompatible, message))
    }
}

impl RequestContext {
    /// Builds the response to a compatibility check. The schema is compatible if `messages` is empty. Only a
    /// `verbose` request receives the messages.
    pub(crate) fn compatibility_response(&self, messages: &[String]) -> RegistryResponse {
        let mut object = JsonObjectWriter::new().value("is_compatible", messages.is_empty());
        if self.request.flag("verbose") {
            object =
                object.value("messages", json_array(messages.iter().map(|message| json_string(message))));
        }
        RegistryResponse::ok(object.finish())
    }
}
