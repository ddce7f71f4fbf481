//! Checks whether the source has lost data, before its ACLs, quotas or schemas change the target.

use crate::source::EndOffsetsError;
use crate::syncing::copied_topics;
use crate::{MirrorRun, MirrorService};
use highwater_mirror::error::SourceError;
use highwater_mirror::source_damage::{OriginalTopics, SourceDamage};
use std::sync::Arc;

impl MirrorService {
    /// Compares the copies of `run` with the source's logs. Fails if another cluster responds at the source's address.
    pub(crate) async fn source_damage(
        self: &Arc<Self>,
        run: &MirrorRun,
    ) -> Result<SourceDamage, SourceError> {
        let reports = self.collect_reports(&run.name).await;
        let names = Vec::from_iter(copied_topics(&self.host.image(), &run.name));
        let ends = match run.source()?.0.end_offsets_of(&run.mirror.cluster_id, &names).await {
            // One unreachable broker must not hold back a revocation. The recorded divergences still count.
            Err(error) if error.is_transient() => Default::default(),
            ends => ends?,
        };
        let originals = OriginalTopics::from_iter(ends.into_iter().filter_map(|(name, ends)| match ends {
            Ok(ends) => Some((name, Some(ends))),
            Err(EndOffsetsError::Deleted) => Some((name, None)),
            Err(_) => None,
        }));
        Ok(SourceDamage::find(&self.host.image(), &run.name, &reports, &originals))
    }
}
