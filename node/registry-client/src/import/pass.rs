//! Executes a plan, and verifies that each id and GUID denotes the same schema in the target as in the source.
//!
//! A preview makes the same checks and leaves out the writes, so that it promises no more than a run does.

use super::gap::{Gaps, floor_above};
use super::plan::{IMPORT, Plan, Step, is_same_schema, no_alias};
use super::settings::differences;
use super::{Changes, Contents};
use crate::{Definition, Deleted, Registry, RegistryError, Version, subject};
use highwater_core::coordinator::schemas::Subject;
use highwater_schema::frame::SchemaId;
use highwater_schema::limits::SCHEMA_BYTES_MAX;
use highwater_schema::{SchemaType, json, parse_guid};
use std::collections::{BTreeMap, BTreeSet};

/// The error code with which a registry refuses to delete a version that another schema references.
const REFERENCE_EXISTS: i32 = 42206;

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Effect {
    Preview,
    Write,
}

pub(super) struct Pass<'a> {
    target: &'a Registry,
    source: &'a Contents,
    /// The relevant part of the target before this pass.
    present: &'a Contents,
    effect: Effect,
    changes: Changes,
    /// The versions that a preview would have added, by context and id, and by GUID. The target cannot resolve them.
    added: BTreeMap<(&'a str, SchemaId), &'a Version>,
    /// The highest id that the target is known to have in each context.
    highest: BTreeMap<String, i32>,
    /// Subjects with a version whose id matches the source but whose GUID does not. A mismatch blocks no other version.
    guid_mismatches: BTreeMap<&'a str, String>,
    /// If set, collects the subjects in which a reference prevents a deletion. Otherwise, those subjects fail.
    referenced: Option<&'a mut BTreeSet<String>>,
}

impl<'a> Pass<'a> {
    pub(super) fn new(
        target: &'a Registry,
        source: &'a Contents,
        present: &'a Contents,
        effect: Effect,
    ) -> Self {
        Self {
            target,
            source,
            present,
            effect,
            changes: Changes::default(),
            added: BTreeMap::new(),
            highest: present.highest_ids(),
            guid_mismatches: BTreeMap::new(),
            referenced: None,
        }
    }

    /// Keeps the deleted versions that the target still references, and adds their subjects to `subjects`.
    pub(super) fn keeping_referenced(self, subjects: &'a mut BTreeSet<String>) -> Self {
        Self { referenced: Some(subjects), ..self }
    }

    pub(super) async fn run(
        self,
        gaps: &mut Gaps,
        progress: &(dyn Fn(usize, usize) + Sync),
    ) -> Result<Changes, RegistryError> {
        let plan = Plan::of(self.source, self.present);
        self.execute(plan, gaps, progress).await
    }

    pub(super) async fn execute(
        mut self,
        Plan { steps, conflicts }: Plan<'a>,
        gaps: &mut Gaps,
        progress: &(dyn Fn(usize, usize) + Sync),
    ) -> Result<Changes, RegistryError> {
        for (name, reason) in conflicts {
            self.fail(name, reason);
        }
        self.compare_settings();
        self.compare_present_guids();
        // Settings come last, after the gaps: they may open the target to producers, or make it read-only for the
        // import.
        let (versions, settings) =
            steps.split_at(steps.partition_point(|step| !matches!(step, Step::Config(..) | Step::Mode(..))));
        for (done, step) in (1..).zip(versions) {
            self.attempt(step).await?;
            progress(done, steps.len());
        }
        self.keep_missing_ids_free(gaps).await?;
        for (done, step) in (versions.len() + 1..).zip(settings) {
            self.attempt(step).await?;
            progress(done, steps.len());
        }
        for (name, reason) in std::mem::take(&mut self.guid_mismatches) {
            self.fail(name, reason);
        }
        Ok(self.changes)
    }

    /// Records a failure. Each scope keeps only its first reason.
    fn fail(&mut self, scope: &str, reason: String) {
        self.changes.failed.entry(scope.to_owned()).or_insert(reason);
    }

    /// Executes a step. A rejection fails only that step's scope, and the pass continues.
    async fn attempt(&mut self, step: &Step<'a>) -> Result<(), RegistryError> {
        if let Step::Register(name, version) = step
            && self.should_skip(name, version)
        {
            return Ok(());
        }
        match self.take(step).await {
            Ok(()) => match step {
                Step::Register(..) => self.changes.registered += 1,
                Step::Delete(..) => self.changes.deleted += 1,
                Step::Config(..) => self.changes.configured += 1,
                Step::Open(_) | Step::Unalias(_) | Step::Mode(..) => {}
            },
            Err(error) if error.affects_all_requests() => return Err(error),
            Err(error) => {
                if let (Step::Delete(name, _), Some(referenced)) = (step, &mut self.referenced)
                    && matches!(error, RegistryError::Refused { code: REFERENCE_EXISTS, .. })
                {
                    referenced.insert((*name).to_owned());
                    return Ok(());
                }
                let (scope, what) = match step {
                    Step::Register(name, it) => (name, format!("version {} (id {})", it.version, it.id)),
                    Step::Delete(name, number) => (name, format!("deleting version {number}")),
                    Step::Unalias(name) => (name, "its alias".to_owned()),
                    Step::Config(scope, _) => (scope, "its level".to_owned()),
                    Step::Open(scope) | Step::Mode(scope, _) => (scope, "its mode".to_owned()),
                };
                self.fail(scope, format!("{what}: {error}"));
            }
        }
        Ok(())
    }

    /// Whether to skip a version because an earlier version or a referenced subject has failed. In the target, the
    /// reference could resolve to a different schema.
    fn should_skip(&mut self, name: &str, version: &Version) -> bool {
        let uses = version.definition.uses(name);
        if let Some((used, _)) = uses.iter().find(|(used, _)| self.changes.failed.contains_key(used)) {
            self.fail(name, format!("version {} uses {used}, which was not imported", version.version));
        }
        self.changes.failed.contains_key(name)
    }

    async fn take(&mut self, step: &Step<'a>) -> Result<(), RegistryError> {
        match *step {
            Step::Register(name, version) => self.register(name, version).await,
            _ if self.effect == Effect::Preview => Ok(()),
            Step::Open(scope) => self.target.set_mode(scope, Some(IMPORT)).await,
            Step::Delete(name, number) => self.target.delete(name, Some(number)).await.map(drop),
            Step::Unalias(name) => self.target.set_config(name, Some(&no_alias())).await,
            Step::Config(scope, ref config) => self.target.set_config(scope, config.as_ref()).await,
            Step::Mode(scope, mode) => self.target.set_mode(scope, mode).await,
        }
    }

    async fn register(&mut self, name: &'a str, desired: &'a Version) -> Result<(), RegistryError> {
        let context = subject::split(name).0;
        let mut copy = self.check_identity(name, desired).await?;
        self.check_storable(name, &copy).await?;
        if self.effect == Effect::Write {
            let id = self.target.import_version(name, &copy).await?;
            if id != desired.id {
                return Err(RegistryError::Invalid(format!("the target knows this schema by id {id}")));
            }
            copy = self.target.version(name, Some(desired.version), Deleted::Included).await?;
            if copy.id != desired.id {
                return Err(RegistryError::Invalid(format!("the target has stored it with id {}", copy.id)));
            }
        }
        self.compare_guids(name, desired, &copy);
        self.record_id(context, desired.id);
        if self.effect == Effect::Preview {
            self.added.entry((context, SchemaId::Id(desired.id))).or_insert(desired);
            self.added.extend(guid_of(desired).map(|guid| (("", guid), desired)));
        }
        Ok(())
    }

    /// Returns the version to send. Fails if its id or GUID denotes another schema in the target, which not every
    /// registry checks.
    async fn check_identity(&mut self, name: &'a str, desired: &Version) -> Result<Version, RegistryError> {
        let context = subject::split(name).0;
        let source = self.source;
        let is_same = |other: &Definition| is_identical(name, (source, &desired.definition), (source, other));
        let taken = |what: &str| RegistryError::Invalid(format!("its {what} means another schema here"));
        if let Some((definition, guid)) = self.find_schema(context, SchemaId::Id(desired.id)).await? {
            self.record_id(context, desired.id);
            if !is_same(&definition) {
                return Err(taken("id"));
            }
            // The target accepts an existing id only with the exact text that it stores.
            return Ok(Version { guid, definition, ..*desired });
        }
        if let Some(guid) = guid_of(desired)
            && let Some((definition, _)) = self.find_schema("", guid).await?
            && definition.schema != desired.definition.schema
            && !is_same(&definition)
        {
            return Err(taken("GUID"));
        }
        Ok(desired.clone())
    }

    /// Returns the schema that this id or GUID denotes in the target, and its GUID.
    async fn find_schema(
        &self,
        context: &'a str,
        name: SchemaId,
    ) -> Result<Option<(Definition, Option<String>)>, RegistryError> {
        let found = self.target.find_schema(context, name).await?.map(|it| (it.definition, it.guid));
        Ok(found
            .or_else(|| self.added.get(&(context, name)).map(|it| (it.definition.clone(), it.guid.clone()))))
    }

    /// Rejects a version that the target cannot store even verbatim.
    async fn check_storable(&self, name: &str, version: &Version) -> Result<(), RegistryError> {
        let refuse = |reason: String| Err(RegistryError::Invalid(reason));
        let definition = &version.definition;
        if version.id < 0 || version.version < 1 || definition.schema.trim().is_empty() {
            return refuse("it needs a schema, an id from 0 and a version from 1".to_owned());
        }
        // An external registry has its own types and limits.
        let is_local = self.target.url().is_none();
        if is_local && let Err(reason) = Subject::parse(name).validate() {
            return refuse(format!("the subject's name cannot be used: {reason}"));
        }
        if is_local && definition.type_name().parse::<SchemaType>().is_err() {
            return refuse(format!("schemas of type {} are unknown", definition.type_name()));
        }
        if is_local && definition.schema.len() > SCHEMA_BYTES_MAX {
            return refuse(format!("it has more than {SCHEMA_BYTES_MAX} bytes"));
        }
        for (used, number) in definition.uses(name) {
            // A reference to version -1 means the latest.
            let is_copied = self
                .source
                .subjects
                .get(&used)
                .is_some_and(|it| number == -1 || it.version(number).is_some());
            if !is_copied
                && let Err(error) = self.target.version(&used, Some(number), Deleted::Included).await
            {
                let reason = format!("it uses version {number} of {used}, which neither registry has");
                return if error.is_not_found() { refuse(reason) } else { Err(error) };
            }
        }
        Ok(())
    }

    /// Reports every setting that differs, because users rely on the target's current settings.
    fn compare_settings(&mut self) {
        let scopes = self.present.contexts.keys().chain(self.present.subjects.keys()).map(String::as_str);
        for scope in std::iter::once("").chain(scopes) {
            if !self.changes.failed.contains_key(scope)
                && let Some((desired, present)) =
                    self.source.settings(scope).zip(self.present.settings(scope))
            {
                self.changes.settings.extend(differences(scope, desired, present));
            }
        }
    }

    fn compare_present_guids(&mut self) {
        for (name, subject) in &self.present.subjects {
            for copy in &subject.versions {
                if let Some(desired) = self.source.subjects.get(name).and_then(|it| it.version(copy.version))
                {
                    self.compare_guids(name, desired, copy);
                }
            }
        }
    }

    /// Older registries have no GUIDs, and then there is nothing to compare.
    fn compare_guids(&mut self, name: &'a str, desired: &Version, copy: &Version) {
        if let (Some(source_guid), Some(target_guid)) = (guid_of(desired), guid_of(copy))
            && source_guid != target_guid
        {
            let Version { version, id, .. } = desired;
            self.guid_mismatches.entry(name).or_insert_with(|| {
                format!(
                    "version {version} (id {id}) has GUID {target_guid} here and {source_guid} in the source, so records that carry the \
                     GUID cannot be read"
                )
            });
        }
    }

    fn record_id(&mut self, context: &str, id: i32) {
        let highest = self.highest.entry(context.to_owned()).or_default();
        *highest = id.max(*highest);
    }

    /// A registry assigns ids above its highest. If the source has assigned higher ones, a gap keeps those free for a
    /// later run.
    async fn keep_missing_ids_free(&mut self, gaps: &mut Gaps) -> Result<(), RegistryError> {
        let mut assigned = self.source.highest_ids();
        for (context, max) in &self.source.max_ids {
            let highest = assigned.entry(context.clone()).or_default();
            *highest = (*highest).max(*max);
        }
        for (context, source_id) in assigned {
            let target_id = self.highest.get(&context).copied().unwrap_or(0);
            let is_past = target_id >= source_id
                || gaps.covers(&context, source_id)
                || self.target.max_id(&context, target_id.max(1)).await >= Some(source_id);
            if is_past {
                continue;
            }
            let floor = floor_above(source_id);
            let made = match self.effect {
                Effect::Preview => Ok(()),
                Effect::Write => gaps.make(self.target, &context, floor).await,
            };
            match made {
                Ok(()) => {
                    self.changes.new_ids_above.insert(context, floor);
                }
                Err(error) if error.affects_all_requests() => return Err(error),
                Err(error) => {
                    self.fail(&context, format!("the ids up to {source_id} cannot be kept free: {error}"));
                }
            }
        }
        Ok(())
    }
}

pub(super) fn guid_of(version: &Version) -> Option<SchemaId> {
    parse_guid(version.guid.as_deref()?).map(SchemaId::Guid)
}

/// Whether two definitions have the same schema, metadata and rules.
pub(super) fn is_identical(
    name: &str,
    one: (&Contents, &Definition),
    other: (&Contents, &Definition),
) -> bool {
    contract(one.1) == contract(other.1) && is_same_schema(name, one, other)
}

/// A hash of the metadata and the rules that does not depend on how a registry prints them.
fn contract(definition: &Definition) -> [u8; 16] {
    let [metadata, rule_set] =
        [&definition.metadata, &definition.rule_set].map(|it| json::parse(&it.as_ref()?.to_string()).ok());
    highwater_schema::guid("", &[], metadata.as_ref(), rule_set.as_ref())
}
