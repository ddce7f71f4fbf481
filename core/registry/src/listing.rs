//! Handles `/subjects`, `/schemas` and `/contexts`. A listing scans the catalog over several task steps, and
//! omits the subjects that the client may not read.

use crate::output::{Object, array, string};
use crate::task::{Asked, Stage};
use crate::{Code, Problem, RESPONSE_BYTES_MAX, Request, Response, contracts};
use highwater_core::coordinator::schemas::{StoredSchema, Subject, Versions};
use highwater_schema::json::Json;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The maximum number of subjects that one step of a listing scans in a range before it yields.
const SUBJECTS_PER_STEP: usize = 256;
/// A `subjectPrefix` that starts with this wildcard matches subjects in every context.
const ANY_CONTEXT: &str = ":*:";

/// The kind of row that a listing returns.
enum Rows {
    Subjects,
    Schemas,
    /// Lists contexts. Holds the most recently listed context, so that each context appears only once.
    Contexts(Arc<str>),
}

/// A range of consecutive subjects in the catalog's order.
struct Span {
    /// The subject at which the next step resumes the scan (inclusive).
    next: Subject,
    /// The exclusive end of the range, or `None` to scan to the end of the catalog.
    end: Option<Subject>,
}

impl Span {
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
pub(crate) struct Listing {
    rows: Rows,
    /// The filter for subjects: the context to list, and the prefix that subject names must start with.
    prefix: Subject,
    is_in_any_context: bool,
    /// The aliases that match the prefix, as JSON strings, keyed by their target subject. Empty unless the
    /// request has `aliases=true`.
    aliases: BTreeMap<Subject, Vec<String>>,
    /// The subject ranges that remain to be scanned, as a stack: the last element is scanned next.
    spans: Vec<Span>,
    to_skip: usize,
    to_take: usize,
    json: String,
}

impl Listing {
    pub(crate) fn of_subjects(request: &Request) -> Result<Self, Problem> {
        let all = if request.context.is_some() { "" } else { ANY_CONTEXT };
        Self::new(request, Rows::Subjects, request.parameter("subjectPrefix").unwrap_or(all))
    }

    pub(crate) fn of_schemas(asked: &Asked) -> Result<Self, Problem> {
        let request = &asked.request;
        let mut listing =
            Self::new(request, Rows::Schemas, request.parameter("subjectPrefix").unwrap_or_default())?;
        if request.flag("aliases") {
            listing.find_aliases(asked);
        }
        let filters_by_association = ["resourceType", "associationType", "lifecycle"]
            .iter()
            .any(|name| request.parameter(name).is_some());
        // This registry does not support associations, so no subject matches such a filter.
        if filters_by_association
            && !request.parameters("lifecycle").any(|name| name.eq_ignore_ascii_case("NONE"))
        {
            listing.spans.clear();
        }
        Ok(listing)
    }

    fn find_aliases(&mut self, asked: &Asked) {
        for alias in asked.catalog.scopes_with_settings() {
            let target = asked.without_alias(alias);
            if target != *alias && self.has_prefix(alias) && asked.shows(alias) {
                self.aliases.entry(target).or_default().push(string(&alias.to_string()));
            }
        }
        if self.aliases.keys().any(|target| !self.has_prefix(target)) {
            self.spans = Span::all();
        }
    }

    fn has_prefix(&self, subject: &Subject) -> bool {
        (self.is_in_any_context || subject.context == self.prefix.context)
            && subject.name.starts_with(&*self.prefix.name)
    }

    pub(crate) fn of_contexts(request: &Request) -> Result<Self, Problem> {
        let mut listing = Self::new(request, Rows::Contexts(Subject::DEFAULT_CONTEXT.into()), ANY_CONTEXT)?;
        listing.add_context(request, Subject::DEFAULT_CONTEXT)?;
        Ok(listing)
    }

    fn new(request: &Request, rows: Rows, prefix: &str) -> Result<Self, Problem> {
        let in_any = prefix.strip_prefix(ANY_CONTEXT);
        let is_in_any_context = in_any.is_some();
        let prefix = request.subject(in_any.unwrap_or(prefix));
        let (to_skip, to_take) = request.page()?;
        Ok(Self {
            rows,
            aliases: BTreeMap::new(),
            spans: if is_in_any_context { Span::all() } else { vec![Span::with_prefix(&prefix)] },
            prefix,
            is_in_any_context,
            to_skip,
            to_take,
            json: "[".to_owned(),
        })
    }

    pub(crate) fn too_long() -> Problem {
        let message = format!(
            "The answer would have more than {RESPONSE_BYTES_MAX} bytes: ask for less, with offset and limit."
        );
        Problem::new(Code::TooLarge, message)
    }

    /// Scans the next batch of subjects. Returns the response if the scan is complete, and otherwise the
    /// listing to resume.
    pub(crate) fn step(mut self, asked: &Asked) -> Result<Stage, Problem> {
        while let Some(Span { next, end }) = self.spans.pop() {
            for (count, (subject, versions)) in asked.catalog.subjects_from(&next).enumerate() {
                if end.as_ref().is_some_and(|end| subject >= end) || self.to_take == 0 {
                    break;
                }
                if count == SUBJECTS_PER_STEP {
                    self.spans.push(Span { next: subject.clone(), end });
                    return Ok(Stage::Listing(self));
                }
                if (self.has_prefix(subject) || self.aliases.contains_key(subject)) && asked.shows(subject) {
                    self.visit(asked, subject, versions)?;
                }
            }
        }
        self.json.push(']');
        Ok(Response::ok(self.json).into())
    }

    fn visit(&mut self, asked: &Asked, subject: &Subject, versions: &Versions) -> Result<(), Problem> {
        let request = &asked.request;
        let with_deleted = request.flag("deleted");
        match &mut self.rows {
            Rows::Subjects => {
                let is_wanted = if request.flag("deletedOnly") {
                    !versions.has_live()
                } else {
                    with_deleted || versions.has_live()
                };
                if is_wanted {
                    self.add(|| string(&subject.to_string()))?;
                }
            }
            Rows::Schemas => {
                let wanted = if request.flag("latestOnly") {
                    Vec::from_iter(versions.latest(with_deleted))
                } else {
                    versions.list(with_deleted)
                };
                let rule_type = request.parameter("ruleType").filter(|name| !name.is_empty());
                let aliases = self.aliases.get(subject).map(array);
                for found in wanted {
                    let schema = asked.schema_of(subject, found.1)?;
                    if rule_type.is_some_and(|name| !has_rule_of_type(schema, name)) {
                        continue;
                    }
                    self.add(|| {
                        let mut row = Object::version(subject, found).value("id", found.1.id);
                        if let Some(aliases) = &aliases {
                            row = row.value("aliases", aliases);
                        }
                        row.schema(schema, &schema.text).finish()
                    })?;
                }
            }
            Rows::Contexts(last) if *last == subject.context || subject.is_in_default_context() => {}
            Rows::Contexts(last) => {
                *last = subject.context.clone();
                self.add_context(request, &subject.context)?;
            }
        }
        Ok(())
    }

    fn add_context(&mut self, request: &Request, context: &str) -> Result<(), Problem> {
        if !context.starts_with(request.parameter("contextPrefix").unwrap_or_default()) {
            return Ok(());
        }
        self.add(|| string(context))
    }

    /// Appends a row to the response if the row is within the requested `offset` and `limit`. Fails if the
    /// response grows too large.
    fn add(&mut self, row: impl FnOnce() -> String) -> Result<(), Problem> {
        if self.to_skip > 0 {
            self.to_skip -= 1;
        } else if self.to_take > 0 {
            self.to_take -= 1;
            if self.json.len() > 1 {
                self.json.push(',');
            }
            self.json.push_str(&row());
        }
        if self.json.len() > RESPONSE_BYTES_MAX { Err(Self::too_long()) } else { Ok(()) }
    }
}

fn has_rule_of_type(schema: &StoredSchema, name: &str) -> bool {
    let rule_set = contracts::stored(schema.rule_set.as_ref());
    contracts::rules(rule_set.as_ref()).any(|(_, rule)| rule.get("type").and_then(Json::as_str) == Some(name))
}
