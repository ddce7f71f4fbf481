//! `highwater schema check`, `register` and `level` in the web UI.

use super::{Action, ActionOptions, Outcome};
use crate::page::Viewer;
use highwater_operations::CliError;
use highwater_registry_client::draft::Draft;
use highwater_registry_client::level::{parse_level, set_level};
use highwater_registry_client::register::register;
use highwater_registry_client::verdict::Verdict;
use highwater_registry_client::{Definition, Reference, Registry, RegistryError};
use serde::Deserialize;

/// The name of the submitted schema in messages, where the commands print a file name.
const NAME: &str = "this schema";

/// Rejects an external registry: it sees only the node's login, so it could neither authorize nor audit the user.
fn own_registry(viewer: &Viewer) -> Result<Registry, CliError> {
    if viewer.external_registry.is_some() {
        return Err(CliError::new(
            "the web UI only reads another registry: use `highwater schema` with your own login",
        ));
    }
    Ok(viewer.schemas()?.registry.clone())
}

#[derive(Deserialize)]
pub(super) struct Register {
    subject: String,
    #[serde(rename = "type")]
    kind: String,
    schema: String,
    #[serde(default)]
    references: Vec<Reference>,
}

impl Action for Register {
    async fn run(self, viewer: &Viewer, options: &ActionOptions) -> Result<Outcome, CliError> {
        let registry = own_registry(viewer)?;
        let Self { subject, kind, schema, references } = self;
        let definition = Definition { schema_type: Some(kind), schema, references, ..Definition::default() };
        let draft = Draft::new(NAME, &subject, definition, &[], &registry).await?;
        if options.execute {
            return Ok(Outcome::new(
                register(draft, false, options.force, &[], &registry).await?.sentence(""),
            ));
        }
        let verdict = Verdict::of_subject(&registry, &draft).await;
        let mut verdict = verdict.map_err(|error| error.of_command(format!("subject {subject}")))?;
        if !verdict.is_compatible {
            return Err(CliError::new(verdict.text(NAME, Some(&subject))));
        }
        verdict.check_warnings(options.force)?;
        let warnings = verdict.review.warnings.drain(..).map(|remark| remark.text).collect();
        Ok(Outcome { warnings, ..Outcome::new(verdict.text(NAME, Some(&subject))) })
    }
}

#[derive(Deserialize)]
pub(super) struct SetLevel {
    subject: String,
    /// `None` makes the subject inherit its level.
    level: Option<String>,
}

impl Action for SetLevel {
    async fn run(self, viewer: &Viewer, options: &ActionOptions) -> Result<Outcome, CliError> {
        let registry = own_registry(viewer)?;
        let subject = &self.subject;
        if subject.is_empty() {
            return Err(CliError::usage(
                "name a subject; `highwater schema level --set` changes the whole registry",
            ));
        }
        let new_level = self.level.as_deref().map(parse_level).transpose().map_err(CliError::usage)?;
        let failed = |error: RegistryError| error.of_command(format!("the level of {subject}"));
        if options.execute {
            set_level(&registry, subject, new_level).await.map_err(failed)?;
        }
        // A user may be allowed to set a level, and not to read it.
        let result = match (new_level, options.execute) {
            (Some(level), true) => format!("now has level {level}"),
            (Some(level), false) => format!("would have level {level}, whatever the registry's is"),
            (None, true) => "now inherits its level".to_owned(),
            (None, false) => "would inherit its level".to_owned(),
        };
        Ok(Outcome::new(format!("subject {subject} {result}")))
    }
}
