//! What can go wrong with a disk while it runs.

/// How often what goes wrong, in thousandths of the operations. All zero by default.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DiskFaults {
    /// An append writes a part and fails.
    pub append_error_permille: u32,
    /// A sync fails and drops what was unsynced.
    pub sync_error_permille: u32,
    /// A read gives one wrong bit (the file stays good).
    pub read_flip_permille: u32,
    /// An append or sync answers later.
    pub slow_permille: u32,
    /// Slow operations do not end until this is lifted.
    pub is_stalled: bool,
    /// How many bytes of file contents there is room for.
    pub capacity_bytes: Option<u64>,
    /// The directories that there are when this is injected cannot be renamed, as on overlayfs those of an image.
    pub dirs_keep_names: bool,
}

/// The free room of a low disk: far below the default of `highwater.disk.free.bytes.min`, and far above all spare room.
pub(super) const LOW_ROOM_BYTES: u64 = 100 << 20;

impl DiskFaults {
    /// Whether a log on this disk may fail.
    pub(super) const fn may_fail_logs(&self) -> bool {
        self.append_error_permille > 0
            || self.sync_error_permille > 0
            || self.read_flip_permille > 0
            || self.capacity_bytes.is_some()
    }
}
