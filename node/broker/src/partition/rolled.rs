//! The partitions that wait for a checkpoint.

use super::Partition;
use crate::runtime::background::Bell;
use highwater_core::sync::Mutex;
use std::sync::Weak;

/// The partitions that finished a segment since their last checkpoint, and the housekeeper's bell. As in Kafka,
/// such a partition gets its checkpoint soon: the next start then replays the active segment only.
#[derive(Debug, Default)]
pub struct Rolled {
    partitions: Mutex<Vec<Weak<Partition>>>,
    bell: Bell,
}

impl Rolled {
    /// None yet.
    pub fn new() -> Self {
        Self::default()
    }

    /// What wakes the housekeeper.
    pub(crate) const fn bell(&self) -> &Bell {
        &self.bell
    }

    /// Puts a partition on the list. Its cell sees to it that it is there once.
    pub fn push(&self, partition: Weak<Partition>) {
        self.partitions.lock().push(partition);
        self.bell.ring();
    }

    /// Takes the list.
    pub(crate) fn take(&self) -> Vec<Weak<Partition>> {
        std::mem::take(&mut self.partitions.lock())
    }

    /// Whether nobody is on the list.
    pub(crate) fn is_empty(&self) -> bool {
        self.partitions.lock().is_empty()
    }
}
