//! Advances the generation of the data directory while partitions without another replica grow, and reports it to the
//! controller. See [`MetadataImage::is_rollback`](highwater_core::metadata::MetadataImage::is_rollback).

use super::BrokerMembership;
use crate::storage::log::DataDir;
use crate::view::NodeView;
use highwater_core::metadata::peer::BrokerRequestBody;
use parking_lot::Mutex;

/// The state of a broker's reports. Its methods wait for the disk.
#[derive(Debug, Default)]
pub(super) struct GenerationReporter {
    /// `None` until this process has written a generation.
    last: Mutex<Option<WrittenGeneration>>,
}

#[derive(Clone, Copy, Debug)]
struct WrittenGeneration {
    generation: u64,
    /// The sum of the end offsets of the sole replicas before the write.
    ends: i64,
}

impl GenerationReporter {
    /// Writes a new generation if a sole replica has changed, and reports the current one unless the metadata have it.
    pub(super) fn advance(&self, view: &NodeView, data_dir: &DataDir, membership: &BrokerMembership) {
        let image = view.image();
        if !image.supports_redundancy() {
            return;
        }
        let mut replicas = view.partition_table().all();
        replicas
            .retain(|replica| image.partition(replica.id()).is_some_and(|state| state.replicas.len() == 1));
        let ends = replicas.iter().filter_map(|replica| replica.inspect(|_, log| log.end().0).ok());
        let ends = ends.fold(0, i64::wrapping_add);

        let mut last = self.last.lock();
        if ends != last.map_or(0, |last| last.ends) {
            let previous = last.map(|last| last.generation).or_else(|| data_dir.read_generation());
            let generation = previous.unwrap_or(0).saturating_add(1);
            match data_dir.write_generation(generation) {
                Ok(()) => *last = Some(WrittenGeneration { generation, ends }),
                Err(error) => {
                    tracing::debug!(%error, "failed to write the generation; the next report retries");
                }
            }
        }
        if let Some(WrittenGeneration { generation, .. }) = *last
            && generation > image.directory_generation(view.id())
        {
            membership.send_report(BrokerRequestBody::DirectoryGeneration(generation));
        }
    }
}
