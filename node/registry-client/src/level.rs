//! The compatibility level of a scope: a subject, a context, or with `""` the whole registry.

use crate::{Config, Registry, RegistryError};
use highwater_schema::CompatibilityLevel;

const LEVEL: &str = "compatibilityLevel";

/// The text names no compatibility level.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the levels are NONE, BACKWARD, FORWARD and FULL, and the last three with _TRANSITIVE after them")]
pub struct ParseLevelError;

/// Parses a level, also accepting spellings such as `full-transitive` for `FULL_TRANSITIVE`.
pub fn parse_level(text: &str) -> Result<CompatibilityLevel, ParseLevelError> {
    text.trim().to_ascii_uppercase().replace('-', "_").parse().map_err(|_| ParseLevelError)
}

/// Returns the effective level, and whether the scope sets it itself.
pub async fn level_of(registry: &Registry, scope: &str) -> Result<(CompatibilityLevel, bool), RegistryError> {
    let is_own = registry.config(scope).await?.is_some_and(|config| config.contains_key(LEVEL));
    Ok((registry.level(scope).await?, is_own))
}

/// With `None` the scope inherits its level again.
pub async fn set_level(
    registry: &Registry,
    scope: &str,
    level: Option<CompatibilityLevel>,
) -> Result<(), RegistryError> {
    if let Some(level) = level {
        let config = Config::from_iter([(LEVEL.to_owned(), level.to_string().into())]);
        registry.set_config(scope, Some(&config)).await?;
    } else if let Some(mut others) = registry.config(scope).await? {
        // The API removes all of a subject's settings or none.
        registry.set_config(scope, None).await?;
        others.remove(LEVEL);
        if !others.is_empty() {
            registry.set_config(scope, Some(&others)).await?;
        }
    }
    Ok(())
}
