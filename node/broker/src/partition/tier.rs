//! A partition's part in tiering: its pointer, its border, and the turns of its uploader.

use super::Partition;
use highwater_core::replica::Input;
use highwater_core::tier::Pointer;

impl Partition {
    /// Takes the pointer that the metadata have.
    pub(crate) fn take_pointer(&self, pointer: Pointer) {
        // A broken cell follows no metadata.
        let _ = self.step(|state, now| state.cell.input(now, Input::Pointer(pointer)));
    }
}
