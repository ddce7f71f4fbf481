//! The routes that take a schema: register it, look it up, check it.

use crate::body::Submitted;
use crate::comparison::{Comparison, Purpose};
use crate::contracts::{self, VERSION_PROPERTY};
use crate::request::Which;
use crate::task::{Asked, Stage};
use crate::{Code, Problem, Proposal, Response};
use highwater_core::coordinator::schemas::{
    Basis, Mode, Reference, Registration, SchemaRefusal, Settings, StoredSchema, Subject, Version,
};
use highwater_core::security::Operation;
use highwater_schema::json::Json;
use highwater_schema::{Schema, guid};
use std::sync::Arc;

/// The settings that add to the metadata and the rules of each new version.
const ADDITIONS: [&str; 4] = ["defaultMetadata", "overrideMetadata", "defaultRuleSet", "overrideRuleSet"];

/// A submitted schema that parses.
struct Candidate {
    parsed: Schema,
    references: Vec<Reference>,
}

impl Candidate {
    fn stored(&self, metadata: Option<&Json>, rule_set: Option<&Json>) -> Arc<StoredSchema> {
        let references =
            Vec::from_iter(self.references.iter().map(|reference| highwater_schema::Reference {
                name: &reference.name,
                subject: &reference.subject,
                version: reference.version,
            }));
        Arc::new(StoredSchema {
            kind: self.parsed.kind().name().to_owned(),
            text: self.parsed.text().to_owned(),
            references: self.references.clone(),
            metadata: metadata.map(Json::to_string),
            rule_set: rule_set.map(Json::to_string),
            guid: guid(self.parsed.text(), &references, metadata, rule_set),
        })
    }
}

impl Asked {
    pub(crate) fn look_up(&self, subject: &Subject) -> Result<Response, Problem> {
        let subject = &self.in_any_context(subject);
        let submitted = Submitted::parse(&self.request.body)?;
        let with_deleted = self.request.flag("deleted");
        self.find_version(subject, Which::Latest, with_deleted)?;
        let candidate = self.candidate(subject, &submitted, &self.catalog.settings(subject), true)?;
        let schema = candidate.stored(submitted.metadata.as_ref(), submitted.rule_set.as_ref());
        let found =
            self.find_equal(subject, &schema).filter(|(_, version)| with_deleted || !version.is_deleted);
        let not_found =
            || Problem::new(Code::SchemaNotFound, format!("Schema not found in subject '{subject}'."));
        self.describe_version(subject, found.ok_or_else(not_found)?)
    }

    pub(crate) fn check(&self, subject: Subject, which: Option<Which>) -> Result<Stage, Problem> {
        let submitted = Submitted::parse(&self.request.body)?;
        let basis = self.catalog.basis(&subject, &[]);
        let earlier = match which {
            None => basis.earlier,
            Some(Which::Latest) => Vec::from_iter(basis.earlier.last().copied()),
            Some(Which::Number(number)) => {
                let version = self.catalog.version(&subject, number).filter(|version| !version.is_deleted);
                vec![(number, version.ok_or_else(|| Problem::version_not_found(&subject, number))?)]
            }
        };
        let candidate = match self.candidate(&subject, &submitted, &basis.settings, false) {
            // Confluent's build plug-ins print the messages of a verbose check, and expect this one among them.
            Err(problem) if problem.code == Code::InvalidSchema && self.request.flag("verbose") => {
                return Ok(self.verdict(&[problem.message]).into());
            }
            candidate => candidate?,
        };
        let earlier = self.in_group(&subject, earlier, &basis.settings, submitted.metadata.as_ref());
        Ok(Comparison::begin(subject, candidate.parsed, &basis.settings, earlier, Purpose::Check))
    }

    pub(crate) fn register(&self, subject: Subject) -> Result<Stage, Problem> {
        let refused = |refusal| Problem::of_refusal(refusal, &subject);
        subject.validate().map_err(|why| refused(SchemaRefusal::InvalidSubject(why)))?;
        let mut submitted = Submitted::parse(&self.request.body)?;
        let is_import = self.catalog.mode(&subject) == Mode::Import;
        if is_import {
            // Whoever chooses ids can use them up for everybody.
            self.demand_on_cluster(Operation::AlterConfigs)?;
        } else if submitted.text.is_none() {
            self.repeat_latest(&subject, &mut submitted)?;
        }
        let candidate = self.candidate(&subject, &submitted, &self.catalog.settings(&subject), is_import)?;
        let basis = self.catalog.basis(&subject, &candidate.references);
        let as_sent = candidate.stored(submitted.metadata.as_ref(), submitted.rule_set.as_ref());
        let schema = if is_import {
            as_sent.clone()
        } else {
            self.completed(&subject, &candidate, &submitted, &basis)?
        };

        let has_additions = ADDITIONS.iter().any(|name| basis.settings.others.contains_key(*name));
        let forms = if has_additions && !is_import { vec![&schema] } else { vec![&as_sent, &schema] };
        if let Some(found) = forms.into_iter().find_map(|form| self.registered(&subject, form, &submitted)) {
            let stored = self.schema_of(&subject, found.1)?;
            return Ok(Proposal::registered(
                found.1.id,
                found.0,
                stored,
                &self.formatted(&subject.context, stored)?,
            )
            .into());
        }

        Registration::check_mode(basis.mode, submitted.id.is_some()).map_err(refused)?;
        let metadata = contracts::stored(schema.metadata.as_ref());
        let earlier = if is_import { Vec::new() } else { basis.earlier.clone() };
        let earlier = self.in_group(&subject, earlier, &basis.settings, metadata.as_ref());
        let descriptor = if self.request.wants_descriptor() { candidate.parsed.serialized() } else { None };
        let settings = basis.settings.clone();
        let version = Some(submitted.version).filter(|version| *version > 0);
        let registration =
            Registration { subject: subject.clone(), schema, id: submitted.id, version, basis };
        let purpose = Purpose::Register(Proposal::register(registration, descriptor));
        Ok(Comparison::begin(subject, candidate.parsed, &settings, earlier, purpose))
    }

    fn candidate(
        &self,
        subject: &Subject,
        submitted: &Submitted,
        settings: &Settings,
        takes_deleted: bool,
    ) -> Result<Candidate, Problem> {
        let text =
            submitted.text.as_ref().ok_or_else(|| Problem::invalid_schema("the field `schema` is empty"))?;
        let mut references = submitted.references.clone();
        self.settle_references(&subject.context, &mut references, takes_deleted)?;
        let mut parsed = self.parse_submitted(&subject.context, submitted.kind, text, &references)?;
        let is_set =
            contracts::setting(settings, "normalize").is_some_and(|value| value.as_bool() == Some(true));
        if is_set || self.request.flag("normalize") {
            parsed = parsed.normalized()?;
            references
                .sort_by(|a, b| (&a.subject, a.version, &a.name).cmp(&(&b.subject, b.version, &b.name)));
            references.dedup();
        }
        Ok(Candidate { parsed, references })
    }

    /// A request without a schema gives the latest one new metadata or rules.
    fn repeat_latest(&self, subject: &Subject, submitted: &mut Submitted) -> Result<(), Problem> {
        if let Ok((_, version)) = self.find_version(subject, Which::Latest, false) {
            let latest = self.schema_of(subject, version)?;
            submitted.kind = latest.kind.parse().map_err(Problem::invalid_schema)?;
            submitted.text = Some(latest.text.clone());
            submitted.references.clone_from(&latest.references);
        }
        Ok(())
    }

    /// A new version inherits the metadata and rules that it does not bring, and gets those of the settings.
    fn completed(
        &self,
        subject: &Subject,
        candidate: &Candidate,
        submitted: &Submitted,
        basis: &Basis,
    ) -> Result<Arc<StoredSchema>, Problem> {
        let latest =
            basis.earlier.last().map(|(_, version)| self.schema_of(subject, *version)).transpose()?;
        let metadata = submitted.metadata.clone().or_else(|| contracts::stored(latest?.metadata.as_ref()));
        let rule_set = submitted.rule_set.clone().or_else(|| contracts::stored(latest?.rule_set.as_ref()));
        let [default_metadata, override_metadata, default_rules, override_rules] =
            ADDITIONS.map(|name| contracts::setting(&basis.settings, name));
        let mut metadata = contracts::merge_metadata(&[
            default_metadata.as_ref(),
            metadata.as_ref(),
            override_metadata.as_ref(),
        ]);
        let rule_set =
            contracts::merge_rule_sets(&[default_rules.as_ref(), rule_set.as_ref(), override_rules.as_ref()]);
        let is_numbered =
            submitted.version != 0 || contracts::property(metadata.as_ref(), VERSION_PROPERTY).is_some();
        if is_numbered && let Some(next) = basis.next_version {
            metadata = contracts::with_version(metadata.as_ref(), next);
        }
        Ok(candidate.stored(metadata.as_ref(), rule_set.as_ref()))
    }

    /// The version that has all that a registration asks for.
    fn registered(
        &self,
        subject: &Subject,
        schema: &StoredSchema,
        submitted: &Submitted,
    ) -> Option<(i32, Version)> {
        let found = match submitted.version {
            0 => self.find_equal(subject, schema)?,
            -1 => self.find_version(subject, Which::Latest, false).ok()?,
            number => self.find_version(subject, Which::Number(number), false).ok()?,
        };
        let stored = self.schema_of(subject, found.1).ok()?;
        let is_asked_for = match submitted.id {
            Some(id) => id == found.1.id && **stored == *schema,
            None => is_same_but_for_number(stored, schema),
        };
        (is_asked_for && !found.1.is_deleted).then_some(found)
    }

    /// The version that has this schema. A client need not know the number in its metadata.
    fn find_equal(&self, subject: &Subject, schema: &StoredSchema) -> Option<(i32, Version)> {
        let exact = self.catalog.find(subject, schema);
        if exact.is_some_and(|(_, version)| !version.is_deleted) {
            return exact;
        }
        // No index knows schemas without their number. Only a subject that numbers its versions is searched.
        let (_, latest) = self.find_version(subject, Which::Latest, false).ok().or(exact)?;
        let metadata = contracts::stored(self.schema_of(subject, latest).ok()?.metadata.as_ref());
        if contracts::property(metadata.as_ref(), VERSION_PROPERTY).is_none() {
            return exact;
        }
        let has_schema = |version| {
            self.schema_of(subject, version).is_ok_and(|stored| is_same_but_for_number(stored, schema))
        };
        self.listed(subject, false).into_iter().rev().find(|(_, version)| has_schema(*version)).or(exact)
    }

    /// With the setting `compatibilityGroup`, only the versions count that agree with the new one in that property.
    fn in_group(
        &self,
        subject: &Subject,
        mut earlier: Vec<(i32, Version)>,
        settings: &Settings,
        metadata: Option<&Json>,
    ) -> Vec<(i32, Version)> {
        let group = contracts::setting(settings, Settings::GROUP);
        if let Some(name) = group.as_ref().and_then(Json::as_str)
            && let Some(value) = contracts::property(metadata, name)
        {
            earlier.retain(|(_, version)| {
                let stored = self
                    .schema_of(subject, *version)
                    .ok()
                    .and_then(|stored| contracts::stored(stored.metadata.as_ref()));
                contracts::property(stored.as_ref(), name) == Some(value)
            });
        }
        earlier
    }
}

fn is_same_but_for_number(stored: &StoredSchema, new: &StoredSchema) -> bool {
    let unnumbered = |schema: &StoredSchema| {
        contracts::with_version(contracts::stored(schema.metadata.as_ref()).as_ref(), 0)
    };
    stored.text == new.text
        && stored.kind == new.kind
        && stored.references == new.references
        && stored.rule_set == new.rule_set
        && (stored.metadata == new.metadata || unnumbered(stored) == unnumbered(new))
}
