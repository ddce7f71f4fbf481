//! Handles `/subjects`, `/schemas` and `/contexts`. A listing scans the catalog over several task steps, and
//! omits the subjects that the client may not read.

use crate::output::{JsonObjectWriter, json_array, json_string};
use crate::task::{RequestContext, TaskStage};
use crate::{
    RESPONSE_BYTES_MAX, RegistryApiError, RegistryErrorCode, RegistryRequest, RegistryResponse, contracts,
};
use highwater_core::coordinator::schemas::{StoredSchema, Subject, SubjectVersions};
use highwater_core::security::Operation;
use highwater_schema::json::Json;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The maximum number of subjects that a listing scans in one `SubjectRange` before it yields to other work.
const SUBJECTS_PER_STEP: usize = 256;
/// A `subjectPrefix` that starts with this wildcard matches subjects in every context.
const ANY_CONTEXT: &str = ":*:";

/// Returns the prefix that matches all subjects of the request's context, or of all contexts if it names none.
const fn default_prefix(request: &RegistryRequest) -> &'static str {
    if request.context.is_some() { "" } else { ANY_CONTEXT }
}

/// The kind of row that a listing returns.
enum ListingKind {
    Subjects,
    Schemas,
    /// Lists schema contexts, the namespaces of subjects. Holds the most recently listed context, so that each
    /// context appears only once.
    Contexts(Arc<str>),
    /// Returns no rows, but whether there is a subject that the client may not read.
    Hidden,
}

/// A range of consecutive subjects in the catalog's order.
struct SubjectRange {
    /// The first subject of the range that has not been scanned yet.
    next: Subject,
    /// The exclusive end of the range, or `None` to scan to the end of the catalog.
    end: Option<Subject>,
}

impl SubjectRange {
    fn with_prefix(prefix: &Subject) -> Self {
        let end = Subject::new(&prefix.context, &format!("{}{}", prefix.name, char::MAX));
        Self { next: prefix.clone(), end: Some(end) }
    }

    /// Returns ranges that cover all subjects, in reverse scan order. Listings are sorted by qualified name as
    /// clients write it, so the subjects of other contexts (`:.context:name`) sort in the middle of the default
    /// context's subjects.
    fn all() -> Vec<Self> {
        let first = Subject::new(Subject::DEFAULT_CONTEXT, "");
        let qualified = Subject::new(Subject::DEFAULT_CONTEXT, ":.");
        let other_contexts = Subject::new(&format!("{}\0", Subject::DEFAULT_CONTEXT), "");
        vec![
            Self { next: qualified.clone(), end: Some(other_contexts.clone()) },
            Self { next: other_contexts, end: None },
            Self { next: first, end: Some(qualified) },
        ]
    }
}

/// A listing of subjects, schemas or contexts in progress: the scan position, the pagination state and the JSON
/// array built so far.
pub(crate) struct CatalogListing {
    kind: ListingKind,
    /// The filter for subjects: the context to list, and the prefix that subject names must start with.
    prefix: Subject,
    match_any_context: bool,
    /// The names of the alias subjects that match the listing's prefix and that the client may read, as JSON
    /// strings, keyed by the subject that they point to. Empty except in a `/schemas` listing with
    /// `aliases=true`.
    aliases: BTreeMap<Subject, Vec<String>>,
    /// The subject ranges that remain to be scanned, as a stack: the last element is scanned next.
    ranges: Vec<SubjectRange>,
    rows_to_skip: usize,
    rows_remaining: usize,
    json: String,
}

impl CatalogListing {
    pub(crate) fn for_subjects(request: &RegistryRequest) -> Result<Self, RegistryApiError> {
        Self::new(
            request,
            ListingKind::Subjects,
            request.parameter("subjectPrefix").unwrap_or_else(|| default_prefix(request)),
        )
    }

    /// Starts the scan that tells an export whether it is complete. The scan ignores `subjectPrefix`, because that
    /// would let a client discover the hidden names.
    pub(crate) fn for_hidden(request_context: &RequestContext) -> Result<Self, RegistryApiError> {
        request_context.authorize_cluster(Operation::DescribeConfigs)?;
        let request = &request_context.request;
        Self::new(request, ListingKind::Hidden, default_prefix(request))
    }

    pub(crate) fn for_schemas(request_context: &RequestContext) -> Result<Self, RegistryApiError> {
        let request = &request_context.request;
        let mut listing =
            Self::new(request, ListingKind::Schemas, request.parameter("subjectPrefix").unwrap_or_default())?;
        if request.flag("aliases") {
            listing.find_aliases(request_context);
        }
        let filters_by_association = ["resourceType", "associationType", "lifecycle"]
            .iter()
            .any(|name| request.parameter(name).is_some());
        // This registry does not support associations, so no subject matches such a filter.
        if filters_by_association
            && !request.parameters("lifecycle").any(|name| name.eq_ignore_ascii_case("NONE"))
        {
            listing.ranges.clear();
        }
        Ok(listing)
    }

    fn find_aliases(&mut self, request_context: &RequestContext) {
        for alias in request_context.catalog.scopes_with_settings() {
            let target = request_context.resolve_alias(alias);
            if target != *alias && self.has_prefix(alias) && request_context.can_read(alias) {
                self.aliases.entry(target).or_default().push(json_string(&alias.to_string()));
            }
        }
        if self.aliases.keys().any(|target| !self.has_prefix(target)) {
            self.ranges = SubjectRange::all();
        }
    }

    fn has_prefix(&self, subject: &Subject) -> bool {
        (self.match_any_context || subject.context == self.prefix.context)
            && subject.name.starts_with(&*self.prefix.name)
    }

    pub(crate) fn for_contexts(request: &RegistryRequest) -> Result<Self, RegistryApiError> {
        let mut listing =
            Self::new(request, ListingKind::Contexts(Subject::DEFAULT_CONTEXT.into()), ANY_CONTEXT)?;
        listing.add_context(request, Subject::DEFAULT_CONTEXT)?;
        Ok(listing)
    }

    fn new(request: &RegistryRequest, kind: ListingKind, prefix: &str) -> Result<Self, RegistryApiError> {
        let any_context_prefix = prefix.strip_prefix(ANY_CONTEXT);
        let match_any_context = any_context_prefix.is_some();
        let prefix = request.parse_subject(any_context_prefix.unwrap_or(prefix));
        let (rows_to_skip, rows_remaining) = request.offset_and_limit()?;
        Ok(Self {
            kind,
            aliases: BTreeMap::new(),
            ranges: if match_any_context {
                SubjectRange::all()
            } else {
                vec![SubjectRange::with_prefix(&prefix)]
            },
            prefix,
            match_any_context,
            rows_to_skip,
            rows_remaining,
            json: "[".to_owned(),
        })
    }

    pub(crate) fn too_large_error() -> RegistryApiError {
        let message = format!(
            "The answer would have more than {RESPONSE_BYTES_MAX} bytes: ask for less, with offset and limit."
        );
        RegistryApiError::new(RegistryErrorCode::TooLarge, message)
    }

    /// Scans the next batch of subjects and adds their rows to the listing. Returns the response if the scan is
    /// complete, and otherwise the listing to resume. Fails if the response would exceed `RESPONSE_BYTES_MAX`.
    pub(crate) fn step(mut self, request_context: &RequestContext) -> Result<TaskStage, RegistryApiError> {
        while let Some(SubjectRange { next, end }) = self.ranges.pop() {
            for (count, (subject, versions)) in request_context.catalog.subjects_from(&next).enumerate() {
                if end.as_ref().is_some_and(|end| subject >= end) || self.rows_remaining == 0 {
                    break;
                }
                if count == SUBJECTS_PER_STEP {
                    assert!(*subject > next, "each step advances the listing");
                    self.ranges.push(SubjectRange { next: subject.clone(), end });
                    return Ok(TaskStage::Listing(self));
                }
                if !self.has_prefix(subject) && !self.aliases.contains_key(subject) {
                    continue;
                }
                if request_context.can_read(subject) {
                    self.add_subject_rows(request_context, subject, versions)?;
                } else if matches!(self.kind, ListingKind::Hidden) {
                    return Ok(RegistryResponse::ok(true.to_string()).into());
                }
            }
        }
        if matches!(self.kind, ListingKind::Hidden) {
            return Ok(RegistryResponse::ok(false.to_string()).into());
        }
        self.json.push(']');
        Ok(RegistryResponse::ok(self.json).into())
    }

    fn add_subject_rows(
        &mut self,
        request_context: &RequestContext,
        subject: &Subject,
        versions: &SubjectVersions,
    ) -> Result<(), RegistryApiError> {
        let request = &request_context.request;
        let with_deleted = request.flag("deleted");
        match &mut self.kind {
            ListingKind::Hidden => {}
            ListingKind::Subjects => {
                let is_included = if request.flag("deletedOnly") {
                    !versions.has_live()
                } else {
                    with_deleted || versions.has_live()
                };
                if is_included {
                    self.add_row(|| json_string(&subject.to_string()))?;
                }
            }
            ListingKind::Schemas => {
                let selected = if request.flag("latestOnly") {
                    Vec::from_iter(versions.latest(with_deleted))
                } else {
                    versions.list(with_deleted)
                };
                let rule_type = request.parameter("ruleType").filter(|name| !name.is_empty());
                let aliases = self.aliases.get(subject).map(json_array);
                for version in selected {
                    let schema = request_context.schema_of(subject, version.1)?;
                    if rule_type.is_some_and(|name| !has_rule_of_type(schema, name)) {
                        continue;
                    }
                    self.add_row(|| {
                        let mut row =
                            JsonObjectWriter::for_version(subject, version).value("id", version.1.id);
                        if let Some(aliases) = &aliases {
                            row = row.value("aliases", aliases);
                        }
                        row.schema(schema, &schema.text).finish()
                    })?;
                }
            }
            ListingKind::Contexts(last) if *last == subject.context || subject.is_in_default_context() => {}
            ListingKind::Contexts(last) => {
                *last = subject.context.clone();
                self.add_context(request, &subject.context)?;
            }
        }
        Ok(())
    }

    fn add_context(&mut self, request: &RegistryRequest, context: &str) -> Result<(), RegistryApiError> {
        if !context.starts_with(request.parameter("contextPrefix").unwrap_or_default()) {
            return Ok(());
        }
        self.add_row(|| json_string(context))
    }

    /// Appends a row to the response if the row is within the requested `offset` and `limit`. Fails if the
    /// response grows too large.
    fn add_row(&mut self, row: impl FnOnce() -> String) -> Result<(), RegistryApiError> {
        if self.rows_to_skip > 0 {
            self.rows_to_skip -= 1;
        } else if self.rows_remaining > 0 {
            self.rows_remaining -= 1;
            if self.json.len() > 1 {
                self.json.push(',');
            }
            self.json.push_str(&row());
        }
        if self.json.len() > RESPONSE_BYTES_MAX { Err(Self::too_large_error()) } else { Ok(()) }
    }
}

fn has_rule_of_type(schema: &StoredSchema, name: &str) -> bool {
    let rule_set = contracts::parse_stored_json(schema.rule_set.as_ref());
    contracts::rules(rule_set.as_ref()).any(|(_, rule)| rule.get("type").and_then(Json::as_str) == Some(name))
}
