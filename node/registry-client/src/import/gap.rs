//! Keeps the ids that the target assigns far above the source's. A mirror's source continues to assign ids, and an
//! import may have skipped some.
//!
//! A registry never assigns an id below its highest so far. Importing a schema with a high id and deleting it
//! permanently therefore creates a gap.

use super::plan::IMPORT;
use super::{Contents, Import};
use crate::{Registry, RegistryError, Version, subject};
use highwater_core::coordinator::schemas::SchemaId;
use serde_json::json;
use std::collections::BTreeMap;

/// The minimum number of ids reserved for the source.
const GAP: i32 = 100_000;
/// Two registries that mirror each other push each other's ids up. This limit stops them long before ids run out.
const SOURCE_ID_MAX: i32 = 1_000_000_000;
/// The temporary subject that holds the high id.
pub(super) const GAP_SUBJECT: &str = "__highwater_mirror_gap";

/// The id above which the target assigns new ids, by context prefix.
#[derive(Debug, Default)]
pub(super) struct Gaps(BTreeMap<String, i32>);

impl Gaps {
    /// Whether an id lies below the end of a gap.
    pub(super) fn covers(&self, context: &str, id: i32) -> bool {
        self.0.get(context).is_some_and(|floor| *floor >= id)
    }

    /// Makes the target assign only ids above `floor`.
    pub(super) async fn make(
        &mut self,
        target: &Registry,
        context: &str,
        floor: i32,
    ) -> Result<(), RegistryError> {
        consume_id(target, context, floor).await?;
        self.0.insert(context.to_owned(), floor);
        Ok(())
    }

    /// Widens the gap in each context where it is too small for what `source` holds.
    pub(super) async fn keep(
        &mut self,
        source: &Registry,
        contents: &Contents,
        target: &Registry,
    ) -> Result<(), RegistryError> {
        for (context, highest) in contents.highest_ids() {
            // The source may have a gap of its own, or make one later for a migration into it.
            let assigned = source.max_id(&context, highest).await.unwrap_or(0).max(highest);
            // A gap far above the target's must not widen this one, or two registries that mirror each other would
            // overtake each other with every copy.
            let is_apart =
                |floor: &i32| floor - GAP >= highest && floor.abs_diff(assigned) >= GAP.unsigned_abs();
            if !self.0.get(&context).is_some_and(is_apart) {
                self.widen(target, &context, assigned).await?;
            }
        }
        Ok(())
    }

    /// Leaves a gap above `highest`, the source's highest id in `context`.
    async fn widen(&mut self, target: &Registry, context: &str, highest: i32) -> Result<(), RegistryError> {
        if highest > SOURCE_ID_MAX {
            return Ok(());
        }
        match self.make(target, context, floor_above(highest)).await {
            Err(error) if error.affects_all_requests() => Err(error),
            // A registry that refuses is past this id already, or is read-only and assigns none. The next copy
            // tries again.
            _ => Ok(()),
        }
    }
}

impl Import {
    /// Makes the target assign only ids far above `max_ids`, the highest id of each of a source's contexts.
    pub async fn reserve_ids(&mut self, max_ids: &[SchemaId]) -> Result<(), RegistryError> {
        for id in max_ids {
            self.gaps.widen(&self.target, &subject::prefix_of_context(&id.context), id.number).await?;
        }
        Ok(())
    }
}

/// Leaves at least [`GAP`] ids above the source's highest one.
pub(super) const fn floor_above(highest: i32) -> i32 {
    (highest / GAP + 2).saturating_mul(GAP)
}

/// Whether a gap can end with this id.
pub(super) const fn is_floor(id: i32) -> bool {
    id > GAP && id % GAP == 0
}

/// Consumes `id` with a temporary schema. Safe to retry: a retry also cleans up after an interrupted call.
async fn consume_id(target: &Registry, context: &str, id: i32) -> Result<(), RegistryError> {
    let name = format!("{context}{GAP_SUBJECT}");
    let schema = json!({ "type": "fixed", "name": GAP_SUBJECT, "size": 1 }).to_string();
    let version = json!({ "version": id, "id": id, "schema": schema });
    let version: Version = serde_json::from_value(version).expect("the other fields have defaults");
    target.set_mode(&name, Some(IMPORT)).await?;
    let used = async {
        target.import_version(&name, &version).await?;
        target.delete(&name, None).await?;
        target.purge(&name, None).await
    };
    let used = used.await;
    target.set_mode(&name, None).await?;
    used.map(drop)
}
