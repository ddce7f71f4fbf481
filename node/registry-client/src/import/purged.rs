//! Keeps a mirror from undoing permanent deletions in the subjects that the target controls.

use super::ids::try_import_deleted;
use super::plan::references_first;
use super::settings::MODE;
use super::{Contents, Import};
use crate::{Deleted, RegistryError, Version, subject};
use std::collections::BTreeSet;

/// The prefix of the deleted subjects that each hold an id that the target had retired. Importing the id erases the
/// registry's own trace of the deletion, so such a subject also records it.
const PURGED_SUBJECT_PREFIX: &str = "__highwater_mirror_purged_";

impl Import {
    /// Removes the versions that the target has permanently deleted from `permitted`, and imports only their ids,
    /// which copied records may carry. Returns the subjects of those versions.
    pub(super) async fn withhold_purged(
        &self,
        permitted: &mut Contents,
    ) -> Result<BTreeSet<String>, RegistryError> {
        let versions = references_first(&self.desired);
        let referenced = BTreeSet::from_iter(versions.iter().flat_map(|(name, it)| it.definition.uses(name)));
        let present = references_first(&self.present);
        let present_ids =
            BTreeSet::from_iter(present.iter().map(|(name, it)| (subject::split(name).0, it.id)));
        let mut purged = BTreeSet::new();
        for (name, version) in versions {
            let (context, unqualified) = subject::split(name);
            let local = self.present.subjects.get(name);
            if !self.topics.may_have_purged(unqualified)
                || local.is_some_and(|it| it.version(version.version).is_some())
                || !self
                    .preserve_id_if_purged(name, version, present_ids.contains(&(context, version.id)))
                    .await?
            {
                continue;
            }
            // A reference resolves only under the version's own subject and number.
            if referenced.contains(&(name.to_owned(), version.version)) {
                let mode =
                    local.filter(|it| !it.settings.inherits(MODE)).and_then(|it| it.settings.mode.as_deref());
                try_import_deleted(&self.target, name, version, mode).await?;
            }
            if let Some(subject) = permitted.subjects.get_mut(name) {
                subject.versions.retain(|it| it.version != version.version);
            }
            purged.insert(name.to_owned());
        }
        permitted.subjects.retain(|_, subject| !subject.versions.is_empty());
        Ok(purged)
    }

    /// Returns whether the target once had a version that it lacks, and if so, makes the version's id resolve.
    async fn preserve_id_if_purged(
        &self,
        name: &str,
        version: &Version,
        is_id_shared: bool,
    ) -> Result<bool, RegistryError> {
        let holder = format!("{}{PURGED_SUBJECT_PREFIX}{}", subject::split(name).0, version.id);
        let usage = self.target.usage(name, version.id).await?;
        if usage.is_id_retired {
            try_import_deleted(&self.target, &holder, version, None).await?;
            return Ok(true);
        }
        // An id is not retired while another subject uses it. Earlier releases record only the highest number.
        Ok(usage.purged_versions.contains(&version.version)
            || (is_id_shared && version.version <= usage.max_version)
            || !self.target.versions(&holder, Deleted::Included).await?.is_empty())
    }
}
