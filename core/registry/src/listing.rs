//! `/subjects`, `/schemas` and `/contexts`: walks over many subjects, and leaves out those that the client may not read.

use crate::output::{self, string};
use crate::task::{Asked, Stage};
use crate::{Code, Problem, RESPONSE_BYTES_MAX, Request, Response};
use highwater_core::coordinator::schemas::{Subject, Versions};
use std::sync::Arc;

/// How many subjects one step looks at.
const SUBJECTS_PER_STEP: usize = 256;
/// In front of a prefix, this stands for every context.
const ANY_CONTEXT: &str = ":*:";

enum Rows {
    Subjects,
    Schemas,
    /// With the context that was listed last.
    Contexts(Arc<str>),
}

pub(crate) struct Listing {
    rows: Rows,
    /// The context, and what names begin with.
    prefix: Subject,
    is_in_any_context: bool,
    /// Where the next step begins.
    next: Subject,
    to_skip: usize,
    to_take: usize,
    json: String,
}

impl Listing {
    pub(crate) fn of_subjects(request: &Request) -> Result<Self, Problem> {
        Self::new(request, Rows::Subjects, request.parameter("subjectPrefix").unwrap_or(ANY_CONTEXT))
    }

    pub(crate) fn of_schemas(request: &Request) -> Result<Self, Problem> {
        Self::new(request, Rows::Schemas, request.parameter("subjectPrefix").unwrap_or_default())
    }

    pub(crate) fn of_contexts(request: &Request) -> Result<Self, Problem> {
        let mut listing = Self::new(request, Rows::Contexts(Subject::DEFAULT_CONTEXT.into()), ANY_CONTEXT)?;
        listing.add_context(request, Subject::DEFAULT_CONTEXT)?;
        Ok(listing)
    }

    fn new(request: &Request, rows: Rows, prefix: &str) -> Result<Self, Problem> {
        let in_any = prefix.strip_prefix(ANY_CONTEXT);
        let is_in_any_context = in_any.is_some() && request.context.is_none();
        let prefix = request.subject(in_any.unwrap_or(prefix));
        let (to_skip, to_take) = request.page()?;
        Ok(Self {
            rows,
            next: prefix.clone(),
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

    pub(crate) fn step(mut self, asked: &Asked) -> Result<Stage, Problem> {
        for (count, (subject, versions)) in asked.catalog.subjects_from(&self.next).enumerate() {
            let has_prefix = subject.name.starts_with(&*self.prefix.name);
            let is_behind_prefix =
                !self.is_in_any_context && (!has_prefix || subject.context != self.prefix.context);
            if is_behind_prefix || self.to_take == 0 {
                break;
            }
            if count == SUBJECTS_PER_STEP {
                self.next = subject.clone();
                return Ok(Stage::Listing(self));
            }
            if has_prefix && asked.shows(subject) {
                self.visit(asked, subject, versions)?;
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
                for found in wanted {
                    let schema = asked.schema_of(subject, found.1)?;
                    self.add(|| output::version(subject, found, schema, &schema.text))?;
                }
            }
            Rows::Contexts(last) if *last == subject.context => {}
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

    /// Adds a row, if it lies on the page.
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
