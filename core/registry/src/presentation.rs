//! Renders a stored schema for a response, according to the query parameters `format`, `referenceFormat` and
//! `findTags`.

use crate::RegistryApiError;
use crate::output::JsonObjectWriter;
use crate::sources::parse_stored;
use crate::task::RequestContext;
use highwater_core::coordinator::schemas::{StoredSchema, Subject, SubjectVersion};
use highwater_schema::SchemaFormat;
use std::borrow::Cow;

impl RequestContext {
    /// Returns the schema's text in the format that the `format` parameter requests. Clients request a format
    /// before they know the schema type, so a format that the type does not support yields the stored text.
    pub(crate) fn format_schema<'a>(
        &self,
        context: &str,
        schema: &'a StoredSchema,
    ) -> Result<Cow<'a, str>, RegistryApiError> {
        match self
            .request
            .parameter("format")
            .and_then(|name| SchemaFormat::from_name(schema.kind.parse().ok()?, name))
        {
            Some(format) => Ok(parse_stored(&self.catalog, context, schema)?.formatted(format)?.into()),
            None => Ok(schema.text.as_str().into()),
        }
    }

    /// Renders a subject version and its schema as a JSON object for a response. The object lacks the schema id
    /// and is left open, so that the caller can add more fields.
    pub(crate) fn render_version(
        &self,
        subject: &Subject,
        (number, version): (i32, SubjectVersion),
    ) -> Result<JsonObjectWriter, RegistryApiError> {
        let stored = &**self.schema_of(subject, version)?;
        let mut rendered = Cow::Borrowed(stored);
        if self.request.parameter("referenceFormat") == Some("qualified") && !subject.is_in_default_context()
        {
            for reference in &mut rendered.to_mut().references {
                let Subject { context, name } = Subject::parse_in(&subject.context, &reference.subject);
                reference.subject = format!(":{context}:{name}");
            }
        }
        let mut object = JsonObjectWriter::for_version(subject, (number, version))
            .schema(&rendered, &self.format_schema(&subject.context, stored)?);
        if let Some(tags) = self.find_tags(&subject.context, stored)? {
            object = object.value("schemaTags", tags);
        }
        Ok(object)
    }
}
