//! Handles the registration and import of schemas, and compatibility check requests.

use crate::body::Submitted;
use crate::candidate::{ADDITIONS, Candidate, Contract};
use crate::comparison::{Comparison, Purpose};
use crate::request::Which;
use crate::task::{Asked, Stage};
use crate::{Code, Problem, Proposal, contracts, validation};
use highwater_core::coordinator::schemas::{
    Registration, SchemaRefusal, Settings, StoredSchema, Subject, Version,
};
use highwater_core::security::Operation;
use highwater_schema::json::Json;
use highwater_schema::{format_guid, limits};
use std::sync::Arc;

impl Asked {
    /// Starts a compatibility check of the submitted schema, without registering it. `selector` names the
    /// version to compare with; with `None`, the subject's compatibility level decides.
    pub(crate) fn check(&self, subject: Subject, which: Option<Which>) -> Result<Stage, Problem> {
        let submitted = Submitted::parse(&self.request.body)?;
        submitted.tags.refuse()?;
        let basis = self.catalog.basis(&subject, &[]);
        let earlier = match which {
            None => basis.earlier,
            Some(Which::Latest) => Vec::from_iter(basis.earlier.last().copied()),
            Some(Which::Number(number)) => {
                let version = self.catalog.version(&subject, number).filter(|version| !version.is_deleted);
                vec![(number, version.ok_or_else(|| Problem::version_not_found(&subject, number))?)]
            }
        };
        let validated = |candidate| self.validate(&subject, &candidate, &basis.settings).map(|()| candidate);
        let candidate = match self.candidate(&subject, &submitted).and_then(validated) {
            // Confluent's build plug-ins print the messages of a verbose check, and expect an invalid schema to
            // be reported there.
            Err(problem) if problem.code == Code::InvalidSchema && self.request.flag("verbose") => {
                return Ok(self.verdict(&[problem.message]).into());
            }
            candidate => candidate?,
        };
        let contract = self.completed(&subject, &submitted)?;
        self.compare(subject, candidate, &contract, earlier, Purpose::Check)
    }

    /// Registers `submitted` under `subject`. Responds at once if a matching version exists. Otherwise
    /// validates the schema and starts the compatibility check that precedes the proposal. An import skips
    /// both.
    pub(crate) fn register(&self, subject: Subject, mut submitted: Submitted) -> Result<Stage, Problem> {
        let refused = |refusal| Problem::of_refusal(refusal, &subject);
        subject.validate().map_err(|why| refused(SchemaRefusal::InvalidSubject(why)))?;
        if submitted.id.is_some() && self.catalog.mode(&subject).is_import() {
            return Ok(self.import(subject, &submitted)?.into());
        }
        let latest = self.latest_schema(&subject)?;
        // A request without schema text registers the latest schema again with new metadata or rules.
        if submitted.text.is_none()
            && let Some(latest) = latest
        {
            submitted.repeat(latest)?;
        }
        self.apply_tags(&subject, &mut submitted)?;
        let candidate = self.candidate(&subject, &submitted)?;
        let mut contract = self.completed(&subject, &submitted)?;
        if let Some((number, version)) = self.registered(&subject, &candidate, &submitted, &contract)? {
            let stored = self.schema_of(&subject, version)?;
            let text = self.formatted(&subject.context, stored)?;
            return Ok(Proposal::registered(version.id, number, stored, &text).into());
        }

        let basis = self.catalog.basis(&subject, &candidate.references);
        Registration::check_mode(basis.mode, submitted.id.is_some()).map_err(refused)?;
        validation::rules(submitted.rule_set.as_ref())?;
        self.validate(&subject, &candidate, &basis.settings)?;
        let inherits_numbering = submitted.metadata.is_none() && latest.is_some_and(contracts::is_numbered);
        let asks_for_number =
            submitted.version != 0 || contracts::version(contract.metadata.as_ref()).is_some();
        if (inherits_numbering || asks_for_number)
            && let Some(next) = basis.next_version
        {
            contract.metadata = contracts::with_version(contract.metadata.as_ref(), next);
        }
        let proposal = self.propose(subject.clone(), candidate.stored(&contract), &submitted)?;
        self.compare(subject, candidate, &contract, basis.earlier, Purpose::Register(proposal))
    }

    /// Proposes to store a schema from another registry, even if the schema is invalid in this one, because
    /// existing records refer to it by id and GUID.
    fn import(&self, subject: Subject, submitted: &Submitted) -> Result<Proposal, Problem> {
        // A client that chooses ids can exhaust them for all clients, so importing requires a cluster
        // permission.
        self.demand_on_cluster(Operation::AlterConfigs)?;
        submitted.tags.refuse()?;
        let references = self.settled_references(&subject.context, &submitted.references)?;
        limits::check_sizes(submitted.text()?, &self.readable_sources(&subject.context, &references)?)?;
        let contract = Contract::as_sent(submitted);
        let printed = self.candidate(&subject, submitted).ok().map(|candidate| candidate.stored(&contract));
        let mut schema = match printed {
            Some(printed) if submitted.guid.is_none_or(|guid| guid == printed.guid) => printed,
            _ => contract.stored(submitted.kind, submitted.text()?, &references),
        };
        if let Some(guid) = submitted.guid.filter(|guid| *guid != schema.guid) {
            schema.guid = guid;
            let mut holders = self.catalog.ids_of_guid(guid).filter_map(|id| self.catalog.schema(id));
            if holders.any(|holder| **holder != schema) {
                let message = format!(
                    "The GUID {} means another schema. Leave `guid` out to get a new one.",
                    format_guid(&guid)
                );
                return Err(Problem::new(Code::NotPermitted, message));
            }
        }
        self.propose(subject, schema, submitted)
    }

    fn propose(
        &self,
        subject: Subject,
        schema: StoredSchema,
        submitted: &Submitted,
    ) -> Result<Proposal, Problem> {
        let text = self.formatted(&subject.context, &schema)?.into_owned();
        let basis = self.catalog.basis(&subject, &schema.references);
        let version = Some(submitted.version).filter(|version| *version > 0);
        Ok(Proposal::register(
            Registration { subject, schema: Arc::new(schema), id: submitted.id, version, basis },
            text,
        ))
    }

    /// Returns an existing version that already satisfies the registration, or `None` if a new version is
    /// needed.
    fn registered(
        &self,
        subject: &Subject,
        candidate: &Candidate,
        submitted: &Submitted,
        completed: &Contract,
    ) -> Result<Option<(i32, Version)>, Problem> {
        // A search hashes the entire schema text, which is unnecessary for a subject's first version.
        let Some(latest) = self.latest_schema(subject)? else { return Ok(None) };
        let as_sent = Contract::as_sent(submitted);
        let settings = self.catalog.settings(subject);
        let has_additions = ADDITIONS.iter().any(|name| settings.others.contains_key(*name));
        let forms =
            if has_additions || as_sent == *completed { vec![completed] } else { vec![&as_sent, completed] };
        for contract in forms {
            let search = self.search(subject, candidate, contract);
            let found = match submitted.version {
                0 => search.newest(submitted, false)?,
                // If the contract includes inherited or configured parts, -1 requires a version that has the
                // version number property.
                -1 if *contract != as_sent && !contracts::is_numbered(latest) => None,
                -1 => search.version(Which::Latest)?,
                number if submitted.id.is_some() => search.version(Which::Number(number))?,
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

    fn compare(
        &self,
        subject: Subject,
        candidate: Candidate,
        contract: &Contract,
        earlier: Vec<(i32, Version)>,
        purpose: Purpose,
    ) -> Result<Stage, Problem> {
        let settings = self.catalog.settings(&subject);
        let metadata = contract.metadata.as_ref();
        let mut objections = Vec::new();
        if validation::validates_fields(&settings) {
            let last = earlier.last().map(|(_, version)| self.schema_of(&subject, *version)).transpose()?;
            let before = last.and_then(|last| contracts::stored(last.metadata.as_ref()));
            objections = validation::reserved_fields(&candidate.parsed, metadata, before.as_ref());
        }
        let earlier = self.in_group(&subject, earlier, &settings, metadata);
        let comparison = Comparison::new(subject, candidate.parsed, &settings, earlier, purpose);
        if objections.is_empty() {
            Ok(Stage::Comparing(Box::new(comparison)))
        } else {
            comparison.refuse(self, objections, Vec::new())
        }
    }

    /// Applies the setting `compatibilityGroup`, which names a metadata property: retains only the `earlier`
    /// versions whose value of that property equals the value in `metadata`. Without the setting, returns all
    /// versions.
    fn in_group(
        &self,
        subject: &Subject,
        mut earlier: Vec<(i32, Version)>,
        settings: &Settings,
        metadata: Option<&Json>,
    ) -> Vec<(i32, Version)> {
        let group = contracts::setting(settings, Settings::GROUP);
        if let Some(name) = group.as_ref().and_then(Json::as_str) {
            let value = contracts::property(metadata, name);
            earlier.retain(|(_, version)| {
                let stored = self
                    .schema_of(subject, *version)
                    .ok()
                    .and_then(|stored| contracts::stored(stored.metadata.as_ref()));
                contracts::property(stored.as_ref(), name) == value
            });
        }
        earlier
    }
}
