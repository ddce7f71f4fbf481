//! Handles requests that list or edit the tags embedded in a schema's text. An edit registers a new version.

use crate::body::{Body, Submitted, wrong_type};
use crate::output::{Object, array, string};
use crate::request::Which;
use crate::sources::parse_stored;
use crate::task::{Asked, Stage};
use crate::{Code, Problem, contracts};
use highwater_core::coordinator::schemas::{StoredSchema, Subject};
use highwater_core::sorted::SortedSet;
use highwater_schema::json::Json;
use highwater_schema::{Entity, Tagged};

/// The tags that a registration request adds to or removes from its schema.
pub(crate) struct TagEdits {
    added: Vec<Tagged>,
    removed: Vec<Tagged>,
    /// Whether the new version also inherits the tags of the latest version (`propagateSchemaTags`).
    propagates: bool,
}

impl TagEdits {
    /// Parses the tag edits from `body`. `added` and `removed` name the JSON fields that list the tags to add
    /// and to remove.
    pub(crate) fn read(body: &Body, added: &str, removed: &str) -> Result<Self, Problem> {
        let list = |name: &str| -> Result<Vec<Tagged>, Problem> {
            let Some(json) = body.get(name) else { return Ok(Vec::new()) };
            let list = json.as_array().and_then(|items| items.iter().map(tagged).collect());
            list.ok_or_else(|| {
                wrong_type(name, "a list of {schemaEntity: {entityPath, entityType}, tags}", json)
            })
        };
        let propagates = body.get("propagateSchemaTags").and_then(Json::as_bool) == Some(true);
        Ok(Self { added: list(added)?, removed: list(removed)?, propagates })
    }

    fn is_empty(&self) -> bool {
        self.added.is_empty() && self.removed.is_empty()
    }

    /// Returns an error if there are tags to add or remove. Lookups, compatibility checks and imports call
    /// this, because they use the schema unmodified.
    pub(crate) fn refuse(&self) -> Result<(), Problem> {
        if self.is_empty() {
            return Ok(());
        }
        Err(Problem::invalid_schema(
            "a look-up, a check or an import changes no tags: write them into the schema",
        ))
    }
}

impl Asked {
    /// Applies the registration's tag edits to the schema text in `submitted`.
    pub(crate) fn apply_tags(&self, subject: &Subject, submitted: &mut Submitted) -> Result<(), Problem> {
        if !submitted.tags.is_empty() && submitted.version == 0 {
            submitted.version = -1;
        }
        if submitted.tags.propagates
            && let Some(latest) = self.latest_schema(subject)?
        {
            submitted.tags.added.extend(parse_stored(&self.catalog, &subject.context, latest)?.tags()?);
        }
        if !submitted.tags.is_empty() {
            let TagEdits { added, removed, .. } = &submitted.tags;
            submitted.text = Some(self.candidate(subject, submitted)?.parsed.retagged(added, removed)?);
        }
        Ok(())
    }

    /// Registers the schema of an existing version again as a new version, with changed tags, metadata or
    /// rules.
    pub(crate) fn retag(&self, subject: Subject, which: Which) -> Result<Stage, Problem> {
        let stored = self.schema_of(&subject, self.find_version(&subject, which, false)?.1)?;
        let body = Body::parse(&self.request.body)?;
        let mut submitted = Submitted::parse(&self.request.body)?;
        submitted.repeat(stored)?;
        submitted.tags = TagEdits::read(&body, "tagsToAdd", "tagsToRemove")?;
        submitted.version = body.number("newVersion")?.unwrap_or(0).max(0);
        let metadata = submitted.metadata.take().or_else(|| contracts::stored(stored.metadata.as_ref()));
        // No version has the number 0, so no existing version matches and the registration always creates a new
        // one.
        submitted.metadata = contracts::with_version(metadata.as_ref(), 0);

        let merged = body.get("rulesToMerge").map(contracts::rule_set).transpose()?;
        let names = |json| strings(json).ok_or_else(|| wrong_type("rulesToRemove", "a list of names", json));
        let removed =
            SortedSet::from_iter(body.get("rulesToRemove").map(names).transpose()?.unwrap_or_default());
        if merged.is_some() || !removed.is_empty() {
            if submitted.rule_set.is_some() {
                return Err(Problem::new(
                    Code::InvalidRuleSet,
                    "Send either ruleSet, or rulesToMerge and rulesToRemove.",
                ));
            }
            let before =
                self.latest_schema(&subject)?.and_then(|latest| contracts::stored(latest.rule_set.as_ref()));
            let all = contracts::merge_rule_sets(&[before.as_ref(), merged.as_ref()]);
            submitted.rule_set = all.map(|all| contracts::without_rules(&all, &removed));
        }
        self.register(subject, submitted)
    }

    /// Returns a JSON array of the schema's records and fields that have one of the tags in the `findTags`
    /// query parameter, or `None` if the parameter is absent.
    pub(crate) fn found_tags(&self, context: &str, schema: &StoredSchema) -> Result<Option<String>, Problem> {
        let wanted: SortedSet<&str> = self.request.parameters("findTags").collect();
        if wanted.is_empty() {
            return Ok(None);
        }
        let mut found = parse_stored(&self.catalog, context, schema)?.tags()?;
        found.retain(|tagged| {
            wanted.contains("*") || tagged.tags.iter().any(|tag| wanted.contains(tag.as_str()))
        });
        Ok(Some(array(found.iter().map(|Tagged { entity, path, tags }| {
            let entity = Object::new().text("entityPath", path).text("entityType", entity_name(*entity));
            let tags = array(tags.iter().map(|tag| string(tag)));
            Object::new().value("schemaEntity", entity.finish()).value("tags", tags).finish()
        }))))
    }
}

const fn entity_name(entity: Entity) -> &'static str {
    match entity {
        Entity::Record => "sr_record",
        Entity::Field => "sr_field",
    }
}

fn tagged(json: &Json) -> Option<Tagged> {
    let text = |key| json.get("schemaEntity")?.get(key)?.as_str();
    let name = text("entityType")?;
    let entity = [Entity::Record, Entity::Field]
        .into_iter()
        .find(|entity| entity_name(*entity).eq_ignore_ascii_case(name))?;
    Some(Tagged { entity, path: text("entityPath")?.to_owned(), tags: strings(json.get("tags")?)? })
}

fn strings(json: &Json) -> Option<Vec<String>> {
    json.as_array()?.iter().map(|item| item.as_str().map(str::to_owned)).collect()
}
