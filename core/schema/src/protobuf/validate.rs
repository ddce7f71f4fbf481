//! The Protobuf part of the checks that the registry setting `validateFields` enables.

use std::collections::BTreeSet;

use super::ast::ImportKind;
use super::{OWN_FILE, ProtobufSchema, SchemaDocument};
use crate::{ResolvedReference, SchemaError};

impl ProtobufSchema {
    pub(crate) fn top_level_fields(&self) -> Vec<String> {
        let fields = self.record_messages().iter().flat_map(|id| &self.types.message(*id).fields);
        fields.map(|field| field.name.clone()).collect()
    }

    /// Checks that the type of every field in the schema's messages is declared in the schema's own file or in
    /// a file that it imports, directly or through public imports. Parsing a schema accepts types from all
    /// references and built-in files, but clients find only imported types.
    pub(crate) fn check_imports(&self, references: &[ResolvedReference<'_>]) -> Result<(), SchemaError> {
        let mut visible = BTreeSet::from([OWN_FILE.to_owned()]);
        let mut pending = self.parse_stored_text().imports;
        while let Some(import) = pending.pop() {
            let reference = references.iter().find(|reference| reference.name == import.path);
            if visible.insert(import.path)
                && let Some(reference) = reference
            {
                let imports = SchemaDocument::read(reference.text)?.file.imports;
                pending.extend(imports.into_iter().filter(|import| import.kind == ImportKind::Public));
            }
        }
        let fields = self.types.messages.iter().flat_map(|message| &message.fields);
        let mut used = fields.filter_map(|field| self.types.name(field.value_type));
        match used.find(|name| !visible.contains(&*name.file)) {
            Some(name) => Err(SchemaError::new(format!(
                "`{}` is not imported: add `import \"{}\";`",
                name.full, name.file
            ))),
            None => Ok(()),
        }
    }
}
