//! Disk and metadata store interfaces of `Platform` that no earlier folder names.

use highwater::disk::{Disk, DiskFile};
use std::io;
use std::path::Path;
use std::sync::Arc;

fn disk_open_volatile<This: Disk>(it: &This, path: &Path) -> io::Result<Arc<dyn DiskFile>> {
    This::open_volatile(it, path)
}

fn disk_page_cache_id_beside<This: Disk>(it: &This, witness: &Path) -> io::Result<String> {
    This::page_cache_id_beside(it, witness)
}
