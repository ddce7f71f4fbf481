//! Registers a schema. If the registry rejects it, the local compatibility check supplies the reason.

use crate::draft::Draft;
use crate::review::ReviewFinding;
use crate::verdict::Verdict;
use crate::{Deleted, Registry, RegistryError};
use highwater_cluster_client::CliError;
use serde::Serialize;

/// A schema that is a version of its subject.
#[derive(Debug, Serialize)]
pub struct Registered {
    #[serde(skip)]
    pub file: String,
    pub subject: String,
    pub version: i32,
    pub id: i32,
    #[serde(rename = "type")]
    pub kind: String,
    /// False if the subject had this version before.
    pub is_new: bool,
    pub warnings: Vec<ReviewFinding>,
    /// The imports that were registered for it.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub imports: Vec<Self>,
}

impl Registered {
    /// Describes the result. `at` follows the subject, and may name the registry.
    pub fn sentence(&self, at: &str) -> String {
        let Self { file, subject, version, id, kind, is_new, .. } = self;
        let what = if *is_new { "is registered as" } else { "already is" };
        format!("{file} {what} version {version} of {subject}{at} ({kind}, id {id})")
    }
}

/// Registers a draft whose `imports` are registered. Without `force`, refuses a change that can corrupt data.
pub async fn register(
    mut draft: Draft,
    normalize: bool,
    force: bool,
    imports: &[Registered],
    registry: &Registry,
) -> Result<Registered, CliError> {
    for import in imports {
        draft.resolve_import(&import.subject, import.version);
    }
    assert!(!draft.has_pending_imports(), "a file is registered after its imports");
    let Draft { name, subject, definition, schema } = &draft;
    let failed = |error: RegistryError| error.of_command(format!("{name} was not registered"));
    let before = registry.versions(subject, Deleted::Hidden).await.map_err(failed)?;
    // An earlier version that we cannot parse must not block the registration.
    let verdict = match Verdict::of_subject(registry, &draft).await {
        Err(error) if error.affects_all_requests() => return Err(failed(error)),
        verdict => verdict.ok(),
    };
    if let Some(verdict) = &verdict {
        verdict.check_warnings(force).map_err(|error| error.context(format!("{name} was not registered")))?;
    }
    let id = match registry.register(subject, definition, normalize).await {
        Ok(id) => id,
        Err(RegistryError::Refused { status: 409, .. })
            if let Some(verdict) = verdict.as_ref().filter(|verdict| !verdict.is_compatible) =>
        {
            return Err(CliError::new(verdict.text(name, Some(subject)).trim_end()));
        }
        Err(error @ RegistryError::Unreachable { .. }) => {
            return Err(error.of_command(format!("{name} may not be registered; repeat the command")));
        }
        Err(error) => return Err(failed(error)),
    };
    // Older registries answer with the id alone.
    let unknown = format!("{name} has id {id}, but its version is unknown");
    let found = registry.look_up(subject, definition, normalize).await;
    let found = found.map_err(|error| error.of_command(&unknown))?.ok_or_else(|| CliError::new(&unknown))?;
    Ok(Registered {
        file: name.clone(),
        subject: subject.clone(),
        version: found.version,
        id,
        kind: schema.schema_type().to_string(),
        is_new: !before.contains(&found.version),
        warnings: verdict.map(|verdict| verdict.review.warnings).unwrap_or_default(),
        imports: Vec::new(),
    })
}
