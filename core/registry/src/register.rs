//! Handles the registration and import of schemas, and compatibility check requests.

use crate::body::SubmittedSchema;
use crate::candidate::{CONTRACT_SETTINGS, CandidateSchema, DataContract};
use crate::compatibility::{CheckPurpose, CompatibilityCheck};
use crate::request::VersionSelector;
use crate::task::{RequestContext, TaskStage};
use crate::{ChangeProposal, RegistryApiError, RegistryErrorCode, contracts, validation};
use highwater_core::coordinator::schemas::{
    SchemaRegistration, SchemaRejection, StoredSchema, Subject, SubjectSettings, SubjectVersion,
};
use highwater_core::security::Operation;
use highwater_schema::json::Json;
use highwater_schema::{format_guid, limits};
use std::sync::Arc;

impl RequestContext {
    /// Starts a compatibility check of the schema in the request body, without registering it. `selector` names
    /// the version to compare with; with `None`, the subject's compatibility level selects the versions. At
    /// level `NONE`, no version is compared in either case.
    pub(crate) fn check_compatibility(
        &self,
        subject: Subject,
        selector: Option<VersionSelector>,
    ) -> Result<TaskStage, RegistryApiError> {
        let submitted = SubmittedSchema::parse(&self.request.body)?;
        submitted.tags.reject_if_present()?;
        let basis = self.catalog.basis(&subject, &[]);
        let earlier = match selector {
            None => basis.earlier_versions,
            Some(VersionSelector::Latest) => Vec::from_iter(basis.earlier_versions.last().copied()),
            Some(VersionSelector::Number(number)) => {
                let version = self.catalog.version(&subject, number).filter(|version| !version.is_deleted);
                vec![(number, version.ok_or_else(|| RegistryApiError::version_not_found(&subject, number))?)]
            }
        };
        let validate =
            |candidate| self.validate_candidate(&subject, &candidate, &basis.settings).map(|()| candidate);
        let candidate = match self.parse_candidate(&subject, &submitted).and_then(validate) {
            // Confluent's build plug-ins print the messages of a verbose check, and expect an invalid schema to
            // be reported there.
            Err(error) if error.code == RegistryErrorCode::InvalidSchema && self.request.flag("verbose") => {
                return Ok(self.compatibility_response(&[error.message]).into());
            }
            candidate => candidate?,
        };
        let contract = self.effective_contract(&subject, &submitted)?;
        self.start_compatibility_check(subject, candidate, &contract, earlier, CheckPurpose::ReportOnly)
    }

    /// Starts the registration of `submitted` under `subject`. Responds at once if a matching version exists.
    /// Otherwise validates the schema and starts a compatibility check, which ends with a proposal to the
    /// coordinator if the schema is compatible.
    ///
    /// An import (a schema with an id, for a subject in `IMPORT` or `FORWARD` mode) is proposed directly,
    /// without any of these steps.
    pub(crate) fn register(
        &self,
        subject: Subject,
        mut submitted: SubmittedSchema,
    ) -> Result<TaskStage, RegistryApiError> {
        let rejection_error = |rejection| RegistryApiError::from_rejection(rejection, &subject);
        subject.validate().map_err(|reason| rejection_error(SchemaRejection::InvalidSubject(reason)))?;
        if submitted.id.is_some() && self.catalog.mode(&subject).is_import() {
            return Ok(self.import(subject, &submitted)?.into());
        }
        let latest = self.latest_schema(&subject)?;
        // A request without schema text registers the latest schema again with new metadata or rules.
        if submitted.text.is_none()
            && let Some(latest) = latest
        {
            submitted.copy_schema_from(latest)?;
        }
        self.apply_tags(&subject, &mut submitted)?;
        let candidate = self.parse_candidate(&subject, &submitted)?;
        let mut contract = self.effective_contract(&subject, &submitted)?;
        if let Some((number, version)) =
            self.find_existing_version(&subject, &candidate, &submitted, &contract)?
        {
            let stored = self.schema_of(&subject, version)?;
            let text = self.format_schema(&subject.context, stored)?;
            return Ok(ChangeProposal::registration_response(version.id, number, stored, &text).into());
        }

        let basis = self.catalog.basis(&subject, &candidate.references);
        SchemaRegistration::check_mode(basis.mode, submitted.id.is_some()).map_err(rejection_error)?;
        validation::validate_rules(submitted.rule_set.as_ref())?;
        self.validate_candidate(&subject, &candidate, &basis.settings)?;
        let inherits_numbering =
            submitted.metadata.is_none() && latest.is_some_and(contracts::has_version_property);
        let requests_version_number =
            submitted.version != 0 || contracts::version_property(contract.metadata.as_ref()).is_some();
        if (inherits_numbering || requests_version_number)
            && let Some(next) = basis.next_version
        {
            contract.metadata = contracts::with_version(contract.metadata.as_ref(), next);
        }
        let proposal = self.propose(subject.clone(), candidate.to_stored(&contract), &submitted)?;
        self.start_compatibility_check(
            subject,
            candidate,
            &contract,
            basis.earlier_versions,
            CheckPurpose::Register(proposal),
        )
    }

    /// Proposes to store a schema from another registry under its original id. The schema is accepted even if
    /// it is invalid in this registry, because existing records refer to it by id and GUID.
    ///
    /// Requires `AlterConfigs` permission on the cluster. Fails if the submitted GUID already identifies
    /// another schema.
    fn import(
        &self,
        subject: Subject,
        submitted: &SubmittedSchema,
    ) -> Result<ChangeProposal, RegistryApiError> {
        // A client that chooses ids can exhaust them for all clients, so importing requires a cluster
        // permission.
        self.authorize_cluster(Operation::AlterConfigs)?;
        submitted.tags.reject_if_present()?;
        let references = self.pin_references(&subject.context, &submitted.references)?;
        limits::check_sizes(submitted.text()?, &self.readable_sources(&subject.context, &references)?)?;
        let contract = DataContract::from_submitted(submitted);
        let reformatted =
            self.parse_candidate(&subject, submitted).ok().map(|candidate| candidate.to_stored(&contract));
        let mut schema = match reformatted {
            Some(reformatted) if submitted.guid.is_none_or(|guid| guid == reformatted.guid) => reformatted,
            _ => contract.to_stored(submitted.kind, submitted.text()?, &references),
        };
        if let Some(guid) = submitted.guid.filter(|guid| *guid != schema.guid) {
            schema.guid = guid;
            let mut existing_schemas =
                self.catalog.ids_of_guid(guid).filter_map(|id| self.catalog.schema(id));
            if existing_schemas.any(|existing| **existing != schema) {
                let message = format!(
                    "The GUID {} means another schema. Leave `guid` out to get a new one.",
                    format_guid(&guid)
                );
                return Err(RegistryApiError::new(RegistryErrorCode::NotPermitted, message));
            }
        }
        self.propose(subject, schema, submitted)
    }

    fn propose(
        &self,
        subject: Subject,
        schema: StoredSchema,
        submitted: &SubmittedSchema,
    ) -> Result<ChangeProposal, RegistryApiError> {
        let text = self.format_schema(&subject.context, &schema)?.into_owned();
        let basis = self.catalog.basis(&subject, &schema.references);
        let version = Some(submitted.version).filter(|version| *version > 0);
        Ok(ChangeProposal::register(
            SchemaRegistration { subject, schema: Arc::new(schema), id: submitted.id, version, basis },
            text,
        ))
    }

    /// Returns an existing version that already satisfies the registration, or `None` if a new version is
    /// needed.
    fn find_existing_version(
        &self,
        subject: &Subject,
        candidate: &CandidateSchema,
        submitted: &SubmittedSchema,
        effective_contract: &DataContract,
    ) -> Result<Option<(i32, SubjectVersion)>, RegistryApiError> {
        // A search hashes the entire schema text, which is unnecessary for a subject's first version.
        let Some(latest) = self.latest_schema(subject)? else { return Ok(None) };
        let as_sent = DataContract::from_submitted(submitted);
        let settings = self.catalog.settings(subject);
        let has_contract_settings = CONTRACT_SETTINGS.iter().any(|name| settings.others.contains_key(*name));
        let contract_variants = if has_contract_settings || as_sent == *effective_contract {
            vec![effective_contract]
        } else {
            vec![&as_sent, effective_contract]
        };
        for contract in contract_variants {
            let search = self.search(subject, candidate, contract);
            let found = match submitted.version {
                0 => search.find_newest(submitted, false)?,
                // If the contract includes inherited or configured parts, -1 requires a version that has the
                // version number property.
                -1 if *contract != as_sent && !contracts::has_version_property(latest) => None,
                -1 => search.match_version(VersionSelector::Latest)?,
                number if submitted.id.is_some() => search.match_version(VersionSelector::Number(number))?,
                // A version number without an id requests a new version, on condition that no other client has
                // added that version.
                _ => None,
            };
            if found.is_some_and(|(_, version)| submitted.id.is_none_or(|id| id == version.id)) {
                return Ok(found);
            }
        }
        Ok(None)
    }

    fn start_compatibility_check(
        &self,
        subject: Subject,
        candidate: CandidateSchema,
        contract: &DataContract,
        earlier: Vec<(i32, SubjectVersion)>,
        purpose: CheckPurpose,
    ) -> Result<TaskStage, RegistryApiError> {
        let settings = self.catalog.settings(&subject);
        let metadata = contract.metadata.as_ref();
        let mut incompatibilities = Vec::new();
        if validation::should_validate_fields(&settings) {
            let last = earlier.last().map(|(_, version)| self.schema_of(&subject, *version)).transpose()?;
            let previous_metadata =
                last.and_then(|last| contracts::parse_stored_json(last.metadata.as_ref()));
            incompatibilities = validation::reserved_field_violations(
                &candidate.parsed,
                metadata,
                previous_metadata.as_ref(),
            );
        }
        let earlier = self.filter_by_compatibility_group(&subject, earlier, &settings, metadata);
        let check = CompatibilityCheck::new(subject, candidate.parsed, &settings, earlier, purpose);
        if incompatibilities.is_empty() {
            Ok(TaskStage::Comparing(Box::new(check)))
        } else {
            check.reject(self, incompatibilities, Vec::new())
        }
    }

    /// Applies the setting `compatibilityGroup`, which names a metadata property: retains only the `earlier`
    /// versions whose value of that property equals the value in `metadata`. Without the setting, returns all
    /// versions.
    fn filter_by_compatibility_group(
        &self,
        subject: &Subject,
        mut earlier: Vec<(i32, SubjectVersion)>,
        settings: &SubjectSettings,
        metadata: Option<&Json>,
    ) -> Vec<(i32, SubjectVersion)> {
        let group = contracts::setting(settings, SubjectSettings::GROUP);
        if let Some(name) = group.as_ref().and_then(Json::as_str) {
            let value = contracts::property(metadata, name);
            earlier.retain(|(_, version)| {
                let stored = self
                    .schema_of(subject, *version)
                    .ok()
                    .and_then(|stored| contracts::parse_stored_json(stored.metadata.as_ref()));
                contracts::property(stored.as_ref(), name) == value
            });
        }
        earlier
    }
}
