//! The faults that can be injected into a running simulated disk.

/// The fault settings of a simulated disk. Rates are in permille of operations. The default injects no faults.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DiskFaults {
    /// The probability, in permille, that an append writes only a prefix and fails.
    pub append_error_permille: u32,
    /// The probability, in permille, that a sync fails and drops the unsynced writes.
    pub sync_error_permille: u32,
    /// Whether a failed sync of a file reports a full disk, as on NFS or a thinly provisioned volume.
    pub is_sync_error_disk_full: bool,
    /// The probability, in permille, that a read returns one flipped bit. The file stays intact.
    pub read_flip_permille: u32,
    /// The probability, in permille, that an append or a file sync completes asynchronously. Appends to the
    /// metadata log and directory syncs always complete at once.
    pub slow_permille: u32,
    /// Whether the disk is stalled: while `true`, its asynchronous operations do not complete.
    pub is_stalled: bool,
    /// The disk's capacity for file contents, or `None` for unlimited.
    pub capacity_bytes: Option<u64>,
    /// Whether the files of the metadata log can exceed `capacity_bytes`. A real node preallocates space for
    /// thousands of metadata changes, whereas a simulated node's reserve lasts only for a moment.
    pub has_metadata_reserve: bool,
    /// Whether preallocation succeeds without reserving anything, as on ZFS.
    pub is_copy_on_write: bool,
    /// Whether renaming fails for the directories that exist at injection time, as it does for a container
    /// image's directories on overlayfs.
    pub has_unrenamable_dirs: bool,
    /// Whether removing a directory fails, as it does on NFS while another process has a deleted file in it open.
    pub has_unremovable_dirs: bool,
}

/// The free space that a disk reports when it is set to be low: far below the default of
/// `highwater.disk.free.bytes.min`, and far above all the spare space that a node reserves.
pub(super) const LOW_FREE_BYTES: u64 = 100 << 20;

impl DiskFaults {
    /// Whether these faults can cause a log on the disk to fail.
    pub(super) const fn may_fail_logs(&self) -> bool {
        self.append_error_permille > 0
            || self.sync_error_permille > 0
            || self.read_flip_permille > 0
            || self.capacity_bytes.is_some()
    }
}
