//! Finds the context of a record's schema, which the record does not name. Each context has its own ids, and one GUID
//! can have different referenced schemas in each context.

use crate::cache::Key;
use crate::routes::{SchemaResponse, escaped, optional};
use crate::{Definition, Registry, RegistryError, Unregistered, subject};
use highwater_schema::frame::SchemaId;
use std::collections::BTreeSet;

impl Key {
    /// Whether serializers use this subject for this part of this topic.
    pub(crate) fn has_subject(&self, name: &str) -> bool {
        subject::belongs_to(name, &self.topic, self.part)
    }
}

impl Registry {
    /// Returns the distinct schemas that an id denotes among the topic's subjects, each with one subject. The result is
    /// empty if the context of `found` is the only candidate.
    pub(crate) async fn candidate_schemas(
        &self,
        key: &Key,
        found: &SchemaResponse,
    ) -> Result<Vec<(String, Definition)>, RegistryError> {
        let is_same_everywhere =
            matches!(key.name, SchemaId::Guid(_)) && found.definition.references.is_empty();
        if is_same_everywhere {
            return Ok(Vec::new());
        }
        let contexts = self.contexts_of_topic(key).await?;
        let found_context = subject::split(found.subject.as_deref().unwrap_or_default()).0;
        if contexts.iter().all(|context| context == found_context) {
            return Ok(Vec::new());
        }
        let mut candidate_schemas = Vec::new();
        let mut seen = BTreeSet::new();
        for context in &contexts {
            let registrations = optional(self.places(key.name, context).await)?.unwrap_or_default();
            let is_own = |name: &str| key.has_subject(name) && subject::split(name).0 == context;
            let Some(registration) =
                registrations.into_iter().find(|registration| is_own(&registration.subject))
            else {
                continue;
            };
            let Some(SchemaResponse { definition, .. }) = self.find_schema(context, key.name).await? else {
                continue;
            };
            let resolver =
                self.resolve_references(&registration.subject, &definition, &Unregistered::new()).await?;
            let texts = Vec::from_iter(resolver.references().map(|reference| reference.text.to_owned()));
            if seen.insert((definition.schema.clone(), texts)) {
                candidate_schemas.push((registration.subject, definition));
            }
        }
        Ok(candidate_schemas)
    }

    /// The contexts in which the topic has subjects, or only the one that the registry's address names.
    async fn contexts_of_topic(&self, key: &Key) -> Result<BTreeSet<String>, RegistryError> {
        if let Some(url) = self.url()
            && let Some((_, name)) = url.rsplit_once("/contexts/")
        {
            return Ok(BTreeSet::from([subject::prefix_of_context(name.trim_end_matches('/'))]));
        }
        let prefix = escaped(&format!(":*:{}-", key.topic));
        let names: Vec<String> = self.get(format!("/subjects?deleted=true&subjectPrefix={prefix}")).await?;
        Ok(names
            .iter()
            .filter(|name| key.has_subject(name))
            .map(|name| subject::split(name).0.to_owned())
            .collect())
    }
}
