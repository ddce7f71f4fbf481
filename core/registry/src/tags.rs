//! Handles requests that list or edit the tags embedded in a schema's text. An edit registers a new version.

use crate::body::{JsonBody, SubmittedSchema, wrong_type};
use crate::output::{JsonObjectWriter, json_array, json_string};
use crate::request::VersionSelector;
use crate::sources::parse_stored;
use crate::task::{RequestContext, TaskStage};
use crate::{RegistryApiError, RegistryErrorCode, contracts};
use highwater_core::coordinator::schemas::{StoredSchema, Subject};
use highwater_core::sorted::SortedSet;
use highwater_schema::json::Json;
use highwater_schema::{EntityTags, EntityType};

/// The tags that a registration request adds to or removes from its schema.
pub(crate) struct TagEdits {
    added: Vec<EntityTags>,
    removed: Vec<EntityTags>,
    /// Whether the new version also inherits the tags of the latest version (`propagateSchemaTags`).
    propagate: bool,
}

impl TagEdits {
    /// Parses the tag edits from `body`. `added` and `removed` name the JSON fields that list the tags to add
    /// and to remove.
    pub(crate) fn parse(body: &JsonBody, added: &str, removed: &str) -> Result<Self, RegistryApiError> {
        let list = |name: &str| -> Result<Vec<EntityTags>, RegistryApiError> {
            let Some(json) = body.get(name) else { return Ok(Vec::new()) };
            let list = json.as_array().and_then(|items| items.iter().map(parse_entity_tags).collect());
            list.ok_or_else(|| {
                wrong_type(name, "a list of {schemaEntity: {entityPath, entityType}, tags}", json)
            })
        };
        let propagate = body.get("propagateSchemaTags").and_then(Json::as_bool) == Some(true);
        Ok(Self { added: list(added)?, removed: list(removed)?, propagate })
    }

    fn is_empty(&self) -> bool {
        self.added.is_empty() && self.removed.is_empty()
    }

    /// Returns an error if there are tags to add or remove. Lookups, compatibility checks and imports call
    /// this, because they use the schema unmodified.
    pub(crate) fn reject_if_present(&self) -> Result<(), RegistryApiError> {
        if self.is_empty() {
            return Ok(());
        }
        Err(RegistryApiError::invalid_schema(
            "a look-up, a check or an import changes no tags: write them into the schema",
        ))
    }
}

impl RequestContext {
    /// Applies a registration's tag edits to the schema text in `submitted`. With `propagateSchemaTags`, also
    /// adds the tags of the subject's latest version.
    ///
    /// If the request adds or removes tags and has no version number, sets `submitted.version` to -1. The
    /// registration then creates a new version unless the latest one matches, and never reuses an older one.
    pub(crate) fn apply_tags(
        &self,
        subject: &Subject,
        submitted: &mut SubmittedSchema,
    ) -> Result<(), RegistryApiError> {
        if !submitted.tags.is_empty() && submitted.version == 0 {
            submitted.version = -1;
        }
        if submitted.tags.propagate
            && let Some(latest) = self.latest_schema(subject)?
        {
            submitted.tags.added.extend(parse_stored(&self.catalog, &subject.context, latest)?.tags()?);
        }
        if !submitted.tags.is_empty() {
            let TagEdits { added, removed, .. } = &submitted.tags;
            submitted.text = Some(self.parse_candidate(subject, submitted)?.parsed.retagged(added, removed)?);
        }
        Ok(())
    }

    /// Registers the schema of an existing version again as a new version, with changed tags, metadata or
    /// rules.
    pub(crate) fn edit_tags(
        &self,
        subject: Subject,
        selector: VersionSelector,
    ) -> Result<TaskStage, RegistryApiError> {
        let stored = self.schema_of(&subject, self.find_version(&subject, selector, false)?.1)?;
        let body = JsonBody::parse(&self.request.body)?;
        let mut submitted = SubmittedSchema::parse(&self.request.body)?;
        submitted.copy_schema_from(stored)?;
        submitted.tags = TagEdits::parse(&body, "tagsToAdd", "tagsToRemove")?;
        submitted.version = body.number("newVersion")?.unwrap_or(0).max(0);
        let metadata =
            submitted.metadata.take().or_else(|| contracts::parse_stored_json(stored.metadata.as_ref()));
        // No version has the number 0, so no existing version matches and the registration always creates a new
        // one.
        submitted.metadata = contracts::with_version(metadata.as_ref(), 0);

        let merged = body.get("rulesToMerge").map(contracts::parse_rule_set).transpose()?;
        let names =
            |json| parse_strings(json).ok_or_else(|| wrong_type("rulesToRemove", "a list of names", json));
        let removed =
            SortedSet::from_iter(body.get("rulesToRemove").map(names).transpose()?.unwrap_or_default());
        if merged.is_some() || !removed.is_empty() {
            if submitted.rule_set.is_some() {
                return Err(RegistryApiError::new(
                    RegistryErrorCode::InvalidRuleSet,
                    "Send either ruleSet, or rulesToMerge and rulesToRemove.",
                ));
            }
            let latest_rules = self
                .latest_schema(&subject)?
                .and_then(|latest| contracts::parse_stored_json(latest.rule_set.as_ref()));
            let combined = contracts::merge_rule_sets(&[latest_rules.as_ref(), merged.as_ref()]);
            submitted.rule_set = combined.map(|combined| contracts::without_rules(&combined, &removed));
        }
        self.register(subject, submitted)
    }

    /// Returns a JSON array of the schema's records and fields that have one of the tags in the `findTags`
    /// query parameter, where `*` matches any tag. Returns `None` if the parameter is absent.
    pub(crate) fn find_tags(
        &self,
        context: &str,
        schema: &StoredSchema,
    ) -> Result<Option<String>, RegistryApiError> {
        let requested_tags: SortedSet<&str> = self.request.parameters("findTags").collect();
        if requested_tags.is_empty() {
            return Ok(None);
        }
        let mut matches = parse_stored(&self.catalog, context, schema)?.tags()?;
        matches.retain(|tagged| {
            requested_tags.contains("*")
                || tagged.tags.iter().any(|tag| requested_tags.contains(tag.as_str()))
        });
        Ok(Some(json_array(matches.iter().map(|EntityTags { entity, path, tags }| {
            let entity =
                JsonObjectWriter::new().text("entityPath", path).text("entityType", entity_name(*entity));
            let tags = json_array(tags.iter().map(|tag| json_string(tag)));
            JsonObjectWriter::new().value("schemaEntity", entity.finish()).value("tags", tags).finish()
        }))))
    }
}

const fn entity_name(entity: EntityType) -> &'static str {
    match entity {
        EntityType::Record => "sr_record",
        EntityType::Field => "sr_field",
    }
}

fn parse_entity_tags(json: &Json) -> Option<EntityTags> {
    let text = |key| json.get("schemaEntity")?.get(key)?.as_str();
    let name = text("entityType")?;
    let entity = [EntityType::Record, EntityType::Field]
        .into_iter()
        .find(|entity| entity_name(*entity).eq_ignore_ascii_case(name))?;
    Some(EntityTags { entity, path: text("entityPath")?.to_owned(), tags: parse_strings(json.get("tags")?)? })
}

fn parse_strings(json: &Json) -> Option<Vec<String>> {
    json.as_array()?.iter().map(|item| item.as_str().map(str::to_owned)).collect()
}
