//! Renders a stored schema for a response, according to the query parameters `format`, `referenceFormat` and
//! `findTags`.

use crate::Problem;
use crate::output::Object;
use crate::sources::parse_stored;
use crate::task::Asked;
use highwater_core::coordinator::schemas::{StoredSchema, Subject, Version};
use highwater_schema::Format;
use std::borrow::Cow;

impl Asked {
    /// Returns the schema's text in the format that the `format` parameter requests. Clients request a format
    /// before they know the schema type, so a format that the type does not support yields the stored text.
    pub(crate) fn formatted<'a>(
        &self,
        context: &str,
        schema: &'a StoredSchema,
    ) -> Result<Cow<'a, str>, Problem> {
        match self.request.parameter("format").and_then(|name| Format::of(schema.kind.parse().ok()?, name)) {
            Some(format) => Ok(parse_stored(&self.catalog, context, schema)?.formatted(format)?.into()),
            None => Ok(schema.text.as_str().into()),
        }
    }

    /// Renders a subject version and its schema as an unfinished JSON object, without the schema id.
    pub(crate) fn presented(
        &self,
        subject: &Subject,
        (number, version): (i32, Version),
    ) -> Result<Object, Problem> {
        let stored = &**self.schema_of(subject, version)?;
        let mut shown = Cow::Borrowed(stored);
        if self.request.parameter("referenceFormat") == Some("qualified") && !subject.is_in_default_context()
        {
            for reference in &mut shown.to_mut().references {
                let Subject { context, name } = Subject::parse_in(&subject.context, &reference.subject);
                reference.subject = format!(":{context}:{name}");
            }
        }
        let mut object = Object::version(subject, (number, version))
            .schema(&shown, &self.formatted(&subject.context, stored)?);
        if let Some(tags) = self.found_tags(&subject.context, stored)? {
            object = object.value("schemaTags", tags);
        }
        Ok(object)
    }
}
