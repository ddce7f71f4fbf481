//! Finds the version of a subject whose schema is identical or equivalent to a submitted schema.

use crate::body::Submitted;
use crate::candidate::{Candidate, Contract};
use crate::request::Which;
use crate::sources::sources_of;
use crate::task::Asked;
use crate::{Code, Problem, Response, contracts};
use highwater_core::coordinator::schemas::{StoredSchema, Subject, Version};
use highwater_schema::Schema;

/// The maximum number of bytes of schema text that one search may read. This exceeds the size of any single
/// schema with its references.
const SEARCH_BYTES_MAX: usize = 64 << 20;

/// A search for one schema among the versions of one subject, with a limit on the bytes that it reads.
pub(crate) struct Search<'a> {
    asked: &'a Asked,
    subject: &'a Subject,
    parsed: &'a Schema,
    contract: &'a Contract,
    wanted: StoredSchema,
    former_text: Option<&'a str>,
    bytes_left: usize,
}

impl Asked {
    /// Handles `POST /subjects/{subject}`: responds with the subject's version that matches the schema in the
    /// request body.
    pub(crate) fn look_up(&self, subject: &Subject) -> Result<Response, Problem> {
        let subject = &self.in_any_context(subject);
        let submitted = Submitted::parse(&self.request.body)?;
        submitted.tags.refuse()?;
        let with_deleted = self.request.flag("deleted");
        self.find_version(subject, Which::Latest, with_deleted)?;
        let candidate = self.candidate(subject, &submitted)?;
        let mut forms = vec![Contract::as_sent(&submitted), self.completed(subject, &submitted)?];
        forms.dedup();
        for contract in &forms {
            if let Some(found) =
                self.search(subject, &candidate, contract).newest(&submitted, with_deleted)?
            {
                return self.describe_version(subject, found);
            }
        }
        Err(Problem::new(Code::SchemaNotFound, format!("Schema not found in subject '{subject}'.")))
    }

    pub(crate) fn search<'a>(
        &'a self,
        subject: &'a Subject,
        candidate: &'a Candidate,
        contract: &'a Contract,
    ) -> Search<'a> {
        let wanted = candidate.stored(contract);
        Search {
            asked: self,
            subject,
            parsed: &candidate.parsed,
            contract,
            wanted,
            former_text: candidate.former_text.as_deref(),
            bytes_left: SEARCH_BYTES_MAX,
        }
    }
}

impl Search<'_> {
    /// Returns the newest version that matches the schema. An identical version takes precedence over versions
    /// that are only equivalent.
    pub(crate) fn newest(
        mut self,
        submitted: &Submitted,
        with_deleted: bool,
    ) -> Result<Option<(i32, Version)>, Problem> {
        let catalog = &self.asked.catalog;
        let subject = self.subject;
        let counts = |found: &(i32, Version)| with_deleted || !found.1.is_deleted;
        // Inherited metadata is the latest version's metadata without its version number, so the latest version
        // counts as identical.
        let inherits = submitted.metadata.is_none() && self.contract.metadata.is_some();
        if inherits
            && self.asked.latest_schema(subject)?.is_some_and(contracts::is_numbered)
            && let Some(latest) = self.first(self.asked.find_version(subject, Which::Latest, false).ok())?
        {
            return Ok(Some(latest));
        }
        let former = self
            .former_text
            .map(|text| self.contract.stored(self.parsed.kind(), text, &self.wanted.references));
        let mut spellings = former.iter().chain(std::iter::once(&self.wanted));
        if let Some(equal) = spellings.find_map(|schema| catalog.find(subject, schema).filter(counts)) {
            return Ok(Some(equal));
        }
        let version = |number| Some((number, catalog.version(subject, number)?)).filter(counts);
        if let Some(number) = contracts::version(self.contract.metadata.as_ref()) {
            return self.first(number.parse().ok().and_then(version));
        }
        let alike = catalog.alike(subject, &self.wanted);
        self.first(alike.filter_map(version))
    }

    /// Returns the selected version if it matches the searched schema, and `None` if it differs or does not
    /// exist.
    pub(crate) fn version(mut self, which: Which) -> Result<Option<(i32, Version)>, Problem> {
        self.first(self.asked.find_version(self.subject, which, false).ok())
    }

    fn first(
        &mut self,
        versions: impl IntoIterator<Item = (i32, Version)>,
    ) -> Result<Option<(i32, Version)>, Problem> {
        for (number, version) in versions {
            let stored = self.asked.schema_of(self.subject, version)?;
            self.spend(stored.text.len() + stored.metadata.as_ref().map_or(0, String::len))?;
            if self.has_contract(number, stored) && self.has_schema(stored)? {
                return Ok(Some((number, version)));
            }
        }
        Ok(None)
    }

    /// Whether version `number`, whose schema is `stored`, has the searched metadata and rule set. The client
    /// may omit the version number property from the metadata. If the client includes the property, it must
    /// match the version.
    fn has_contract(&self, number: i32, stored: &StoredSchema) -> bool {
        let metadata = contracts::stored(stored.metadata.as_ref());
        let wanted = self.contract.metadata.as_ref();
        let found = metadata.as_ref();
        let has_metadata = match (contracts::version(wanted), contracts::version(found)) {
            (None, Some(_)) => {
                contracts::with_version(wanted, number) == contracts::with_version(found, number)
            }
            (Some(_), None) => wanted == contracts::with_version(found, number).as_ref(),
            _ => wanted == found,
        };
        has_metadata && stored.rule_set == self.wanted.rule_set
    }

    fn has_schema(&mut self, stored: &StoredSchema) -> Result<bool, Problem> {
        let has_references = stored.references == self.wanted.references;
        // The Java Avro serializer sends no references, and inlines the referenced types instead.
        let may_be_written_out = self.wanted.references.is_empty();
        if stored.kind != self.wanted.kind || !(has_references || may_be_written_out) {
            return Ok(false);
        }
        if has_references && stored.text == self.wanted.text {
            return Ok(true);
        }
        let sources = sources_of(&self.asked.catalog, &self.subject.context, &stored.references)?;
        self.spend(self.wanted.text.len() + sources.iter().map(|source| source.text.len()).sum::<usize>())?;
        // An import may have stored a text that does not parse.
        let parsed = Schema::parse(self.parsed.kind(), &stored.text, &sources);
        Ok(parsed.is_ok_and(|parsed| parsed.is_equivalent(self.parsed)))
    }

    fn spend(&mut self, bytes: usize) -> Result<(), Problem> {
        self.bytes_left = self.bytes_left.checked_sub(bytes).ok_or_else(|| {
            let message = format!(
                "Subject '{}' has too many versions that resemble this schema: send it with its references, or delete some.",
                self.subject
            );
            Problem::new(Code::TooLarge, message)
        })?;
        Ok(())
    }
}
