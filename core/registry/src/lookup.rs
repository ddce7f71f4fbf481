//! Finds the version of a subject whose schema is identical or equivalent to a submitted schema.

use crate::body::SubmittedSchema;
use crate::candidate::{CandidateSchema, DataContract};
use crate::request::VersionSelector;
use crate::sources::resolve_sources;
use crate::task::RequestContext;
use crate::{RegistryApiError, RegistryErrorCode, RegistryResponse, contracts};
use highwater_core::coordinator::schemas::{StoredSchema, Subject, SubjectVersion};
use highwater_schema::Schema;

/// The maximum number of bytes of schema text and metadata that one search among a subject's versions may read
/// before it fails with `TooLarge`. This exceeds the size of any single schema with its references.
const SEARCH_BYTES_MAX: usize = 64 << 20;

/// A search for one schema among the versions of one subject, with a limit on the bytes that it reads.
pub(crate) struct SchemaSearch<'a> {
    request_context: &'a RequestContext,
    subject: &'a Subject,
    parsed: &'a Schema,
    contract: &'a DataContract,
    target: StoredSchema,
    legacy_normalized_text: Option<&'a str>,
    remaining_bytes: usize,
}

impl RequestContext {
    /// Handles `POST /subjects/{subject}`: responds with the subject's version that matches the schema in the
    /// request body.
    pub(crate) fn lookup(&self, subject: &Subject) -> Result<RegistryResponse, RegistryApiError> {
        let subject = &self.resolve_in_any_context(subject);
        let submitted = SubmittedSchema::parse(&self.request.body)?;
        submitted.tags.reject_if_present()?;
        let with_deleted = self.request.flag("deleted");
        self.find_version(subject, VersionSelector::Latest, with_deleted)?;
        let candidate = self.parse_candidate(subject, &submitted)?;
        let mut contract_variants =
            vec![DataContract::from_submitted(&submitted), self.effective_contract(subject, &submitted)?];
        contract_variants.dedup();
        for contract in &contract_variants {
            if let Some(found) =
                self.search(subject, &candidate, contract).find_newest(&submitted, with_deleted)?
            {
                return self.describe_version(subject, found);
            }
        }
        Err(RegistryApiError::new(
            RegistryErrorCode::SchemaNotFound,
            format!("Schema not found in subject '{subject}'."),
        ))
    }

    pub(crate) fn search<'a>(
        &'a self,
        subject: &'a Subject,
        candidate: &'a CandidateSchema,
        contract: &'a DataContract,
    ) -> SchemaSearch<'a> {
        let target = candidate.to_stored(contract);
        SchemaSearch {
            request_context: self,
            subject,
            parsed: &candidate.parsed,
            contract,
            target,
            legacy_normalized_text: candidate.legacy_normalized_text.as_deref(),
            remaining_bytes: SEARCH_BYTES_MAX,
        }
    }
}

impl SchemaSearch<'_> {
    /// Finds the subject's newest version that has the schema which the client submitted. Returns the version
    /// with its number, or `None` if no version matches. Soft-deleted versions count only if `with_deleted` is
    /// true.
    ///
    /// An identical version takes precedence over versions that are only equivalent. `submitted` is the parsed
    /// request body. If it has no metadata and inherits that of the latest version, and that version has the
    /// property `confluent:version`, the search tries the latest version first.
    pub(crate) fn find_newest(
        mut self,
        submitted: &SubmittedSchema,
        with_deleted: bool,
    ) -> Result<Option<(i32, SubjectVersion)>, RegistryApiError> {
        let catalog = &self.request_context.catalog;
        let subject = self.subject;
        let is_eligible = |found: &(i32, SubjectVersion)| with_deleted || !found.1.is_deleted;
        // Inherited metadata is the latest version's metadata without its version number, so the latest version
        // counts as identical.
        let inherits_metadata = submitted.metadata.is_none() && self.contract.metadata.is_some();
        if inherits_metadata
            && self.request_context.latest_schema(subject)?.is_some_and(contracts::has_version_property)
            && let Some(latest) = self.first_match(
                self.request_context.find_version(subject, VersionSelector::Latest, false).ok(),
            )?
        {
            return Ok(Some(latest));
        }
        let legacy = self
            .legacy_normalized_text
            .map(|text| self.contract.to_stored(self.parsed.schema_type(), text, &self.target.references));
        let mut exact_forms = legacy.iter().chain(std::iter::once(&self.target));
        if let Some(identical) =
            exact_forms.find_map(|schema| catalog.find(subject, schema).filter(is_eligible))
        {
            return Ok(Some(identical));
        }
        let version = |number| Some((number, catalog.version(subject, number)?)).filter(is_eligible);
        if let Some(number) = contracts::version_property(self.contract.metadata.as_ref()) {
            return self.first_match(number.parse().ok().and_then(version));
        }
        let similar = catalog.similar_versions(subject, &self.target);
        self.first_match(similar.filter_map(version))
    }

    /// Checks whether the one version that `selector` names has the schema, metadata and rule set that this
    /// search looks for. If so, returns the version with its number. Returns `None` if that version differs, is
    /// soft-deleted or does not exist.
    pub(crate) fn match_version(
        mut self,
        selector: VersionSelector,
    ) -> Result<Option<(i32, SubjectVersion)>, RegistryApiError> {
        self.first_match(self.request_context.find_version(self.subject, selector, false).ok())
    }

    fn first_match(
        &mut self,
        versions: impl IntoIterator<Item = (i32, SubjectVersion)>,
    ) -> Result<Option<(i32, SubjectVersion)>, RegistryApiError> {
        for (number, version) in versions {
            let stored = self.request_context.schema_of(self.subject, version)?;
            self.consume_budget(stored.text.len() + stored.metadata.as_ref().map_or(0, String::len))?;
            if self.matches_contract(number, stored) && self.matches_schema(stored)? {
                return Ok(Some((number, version)));
            }
        }
        Ok(None)
    }

    /// Whether version `number`, whose schema is `stored`, has the metadata and rule set that the search looks
    /// for. The client may omit the metadata property `confluent:version`. If the client includes it, it must
    /// equal the stored property, or `number` if none is stored.
    fn matches_contract(&self, number: i32, stored: &StoredSchema) -> bool {
        let metadata = contracts::parse_stored_json(stored.metadata.as_ref());
        let requested = self.contract.metadata.as_ref();
        let actual = metadata.as_ref();
        let metadata_matches =
            match (contracts::version_property(requested), contracts::version_property(actual)) {
                (None, Some(_)) => {
                    contracts::with_version(requested, number) == contracts::with_version(actual, number)
                }
                (Some(_), None) => requested == contracts::with_version(actual, number).as_ref(),
                _ => requested == actual,
            };
        metadata_matches && stored.rule_set == self.target.rule_set
    }

    fn matches_schema(&mut self, stored: &StoredSchema) -> Result<bool, RegistryApiError> {
        let references_match = stored.references == self.target.references;
        // The Java Avro serializer sends no references, and inlines the referenced types instead.
        let may_inline_references = self.target.references.is_empty();
        if stored.kind != self.target.kind || !(references_match || may_inline_references) {
            return Ok(false);
        }
        if references_match && stored.text == self.target.text {
            return Ok(true);
        }
        let sources =
            resolve_sources(&self.request_context.catalog, &self.subject.context, &stored.references)?;
        self.consume_budget(
            self.target.text.len() + sources.iter().map(|source| source.text.len()).sum::<usize>(),
        )?;
        // An import may have stored a text that does not parse.
        let parsed = Schema::parse(self.parsed.schema_type(), &stored.text, &sources);
        Ok(parsed.is_ok_and(|parsed| parsed.is_equivalent(self.parsed)))
    }

    fn consume_budget(&mut self, bytes: usize) -> Result<(), RegistryApiError> {
        self.remaining_bytes = self.remaining_bytes.checked_sub(bytes).ok_or_else(|| {
            let message = format!(
                "Subject '{}' has too many versions that resemble this schema: send it with its references, or delete some.",
                self.subject
            );
            RegistryApiError::new(RegistryErrorCode::TooLarge, message)
        })?;
        Ok(())
    }
}
