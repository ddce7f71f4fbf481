//! Draws rolling changes of the nodes' files. A change edits several agreed settings on some or all nodes, and
//! restarts those that are running, one after another.
//!
//! One node, the anchor, never gets a weaker value. It may be down like any other node, but it stays registered, so
//! the weaker values must never apply.

use super::super::SimCluster;
use super::super::operator_faults::ScheduledStart;
use super::catalog::{BACKUP, FileEntry, ModelledSetting, SETTINGS};
use super::write_entries;
use crate::shared::rng::Rng;
use crate::whole::machine::CrashKind;
use highwater_core::ids::BrokerId;

/// The probability, in thousandths, that a change includes a given setting.
const SETTING_PERMILLE: u32 = 700;

/// The number of nodes that may have weaker values at their first start. The first topic needs three registered
/// brokers, so at least one safe value is registered before any replica exists.
const INITIALLY_WEAK_MAX: u64 = 2;

/// A change of one setting in a file.
#[derive(Clone, Copy, Debug)]
enum FileEdit {
    Weaken(FileEntry),
    Strengthen(FileEntry),
    Revert(&'static ModelledSetting),
}

/// The state of a run's random rolling changes.
#[derive(Debug)]
pub(super) struct RollingChanges {
    rng: Rng,
    /// The index of the node that never gets a weaker value.
    anchor: usize,
    next_at_ms: u64,
    /// The edits of the current change.
    edits: Vec<FileEdit>,
    /// The indexes of the nodes that the current change has yet to edit, last first.
    remaining: Vec<usize>,
}

impl RollingChanges {
    pub(super) fn new(mut rng: Rng) -> Self {
        Self { anchor: 0, next_at_ms: rng.within(100, 2000), edits: Vec::new(), remaining: Vec::new(), rng }
    }

    /// Chooses the anchor, and gives other nodes weaker values before their first start.
    pub(super) fn prepare(&mut self, cluster: &mut SimCluster) {
        self.anchor = self.rng.below(cluster.len() as u64) as usize;
        if cluster.len() < 3 {
            return;
        }
        for step in 1..=self.rng.within(0, INITIALLY_WEAK_MAX) as usize {
            self.edits =
                SETTINGS.iter().map(|setting| FileEdit::Weaken(*self.rng.pick(setting.weaker))).collect();
            self.edit_file(cluster, (self.anchor + step) % cluster.len());
        }
    }

    /// Edits the file of the next node if that is due, and stops the node if it is running. Returns its start,
    /// which the caller must perform.
    pub(super) async fn step(&mut self, cluster: &mut SimCluster, now_ms: u64) -> Option<ScheduledStart> {
        if now_ms < self.next_at_ms {
            return None;
        }
        cluster.newest_image()?.broker(BrokerId(cluster.machines[self.anchor].id()))?;
        if self.remaining.is_empty() {
            self.draw_change(cluster);
        }
        let can_edit =
            |index: &mut usize| !cluster.machines[*index].is_suspended() && cluster.can_crash(*index);
        let index = self.remaining.pop_if(can_edit)?;
        let pause_ms_max = if self.remaining.is_empty() { 4000 } else { 1500 };
        self.next_at_ms = now_ms + self.rng.within(400, pause_ms_max);
        self.edit_file(cluster, index);
        cluster.machines[index].node()?;
        if self.rng.happens(500) {
            cluster.stop(index).await;
        } else {
            cluster.crash(index, CrashKind::Kill);
        }
        Some(ScheduledStart { at_ms: now_ms + self.rng.within(0, 300), index })
    }

    /// Draws the edits and the nodes of a new change. Half of the changes may stop before the last node.
    fn draw_change(&mut self, cluster: &SimCluster) {
        let nodes = cluster.len();
        let first = self.rng.below(nodes as u64) as usize;
        let count = if self.rng.happens(500) { nodes } else { self.rng.within(1, nodes as u64) as usize };
        self.remaining = (0..count).map(|step| (first + step) % nodes).collect();
        self.edits.clear();
        for setting in SETTINGS {
            if !self.rng.happens(SETTING_PERMILLE) {
                continue;
            }
            self.edits.push(match self.rng.below(4) {
                0 => FileEdit::Revert(setting),
                1 if can_strengthen(setting, cluster) => FileEdit::Strengthen(*self.rng.pick(setting.safer)),
                _ => FileEdit::Weaken(*self.rng.pick(setting.weaker)),
            });
        }
    }

    fn edit_file(&self, cluster: &mut SimCluster, index: usize) {
        let original = cluster.original_file();
        cluster.machine(index).edit_config_file(|file| {
            for edit in &self.edits {
                match *edit {
                    FileEdit::Weaken(_) if index == self.anchor => {}
                    FileEdit::Weaken(entry) | FileEdit::Strengthen(entry) => write_entries(file, &[entry]),
                    FileEdit::Revert(setting) => setting.revert(file, &original),
                }
            }
        });
    }
}

/// Whether a run can give `setting` a safer value. Backups need an object store. With a store, the run may
/// end with a restore into a cluster that has the original files, which must not retain less than the backup's
/// cluster did.
fn can_strengthen(setting: &ModelledSetting, cluster: &SimCluster) -> bool {
    let is_possible = match cluster.world.store() {
        Some(_) => !setting.name.starts_with("log.") && setting.name != "offsets.retention.minutes",
        None => setting.name != BACKUP,
    };
    is_possible && !setting.safer.is_empty()
}
