//! Tests of which data survive a process crash, a power loss and a failed sync on the simulated disk.

use super::*;

fn write(disk: &SimDisk, path: &str, at: u64, bytes: &[u8]) {
    let file = disk.open(Path::new(path), OpenMode::Write);
    let file = file.or_else(|_| disk.open(Path::new(path), OpenMode::CreateNew)).unwrap();
    file.append(at, &[IoSlice::new(bytes)]).now().unwrap();
}

fn sync(disk: &SimDisk, path: &str) {
    disk.open(Path::new(path), OpenMode::Read).unwrap().sync().now().unwrap();
    disk.sync_dir(Path::new("/")).now().unwrap();
}

fn read(disk: &SimDisk, path: &str) -> Option<Vec<u8>> {
    highwater_broker::storage::disk::read_all(disk, Path::new(path), 1 << 20).ok()
}

#[test]
fn power_loss_keeps_synced_data_and_may_lose_or_tear_the_rest() {
    let (mut lost, mut torn, mut survived, mut entry_lost) = (0, 0, 0, 0);
    for seed in 0..1000 {
        let disk = SimDisk::new(seed);
        write(&disk, "/f", 0, &[1; 600]);
        sync(&disk, "/f");
        write(&disk, "/f", 600, &[2; 2000]);
        write(&disk, "/g", 0, &[3; 10]);
        let disk = disk.power_cut();
        let f = read(&disk, "/f").expect("the name was synced");
        assert_eq!(f[..600], [1; 600]);
        match f[600..].iter().filter(|b| **b == 2).count() {
            0 => lost += 1,
            2000 => survived += 1,
            _ => torn += 1,
        }
        entry_lost += usize::from(read(&disk, "/g").is_none());
    }
    assert!(
        lost > 100 && torn > 100 && survived > 100 && entry_lost > 300,
        "{lost} {torn} {survived} {entry_lost}"
    );
}

#[test]
fn a_kill_loses_nothing() {
    let disk = SimDisk::new(1);
    write(&disk, "/f", 0, b"unsynced");
    // All incarnations share the boot counter, so read the id before the kill and the power cut.
    let id_before = disk.page_cache_id().unwrap();
    let next = disk.kill();
    assert_eq!(read(&next, "/f").unwrap(), b"unsynced");
    assert_eq!(next.page_cache_id().unwrap(), id_before, "a kill keeps the page cache");
    write(&disk, "/f", 0, b"zombie");
    assert_eq!(read(&next, "/f").unwrap(), b"unsynced", "an ended incarnation changes nothing");
    assert_ne!(next.power_cut().page_cache_id().unwrap(), id_before, "a power cut discards the page cache");
}

#[test]
fn failed_sync_drops_writes_permanently() {
    let disk = SimDisk::new(1);
    write(&disk, "/f", 0, b"first");
    sync(&disk, "/f");
    write(&disk, "/f", 0, b"later");
    disk.inject(DiskFaults { sync_error_permille: 1000, ..DiskFaults::default() });
    assert!(disk.open(Path::new("/f"), OpenMode::Read).unwrap().sync().now().is_err());
    disk.inject(DiskFaults::default());
    sync(&disk, "/f");
    assert_eq!(read(&disk, "/f").unwrap(), b"later", "reads still see the dropped write");
    assert_eq!(read(&disk.power_cut(), "/f").unwrap(), b"first");
}

#[test]
fn frozen_disk_accepts_writes_but_does_not_persist_them() {
    let disk = SimDisk::new(1);
    write(&disk, "/f", 0, b"aa");
    disk.freeze_after(1);
    write(&disk, "/f", 2, b"bb");
    assert!(disk.is_frozen());
    write(&disk, "/f", 4, b"cc");
    disk.rename(Path::new("/f"), Path::new("/g")).unwrap();
    assert_eq!(read(&disk, "/g").unwrap(), b"aabbcc");
    let disk = disk.kill();
    assert_eq!(read(&disk, "/f").unwrap(), b"aabb");
}

#[test]
fn rename_is_atomic() {
    for seed in 0..200 {
        let disk = SimDisk::new(seed);
        write(&disk, "/f", 0, b"old");
        sync(&disk, "/f");
        write(&disk, "/new", 0, b"new");
        disk.open(Path::new("/new"), OpenMode::Read).unwrap().sync().now().unwrap();
        disk.rename(Path::new("/new"), Path::new("/f")).unwrap();
        let contents = read(&disk.power_cut(), "/f").unwrap();
        assert!(contents == b"old" || contents == b"new");
    }
}

#[test]
fn full_disk_writes_what_fits_and_returns_an_error() {
    let disk = SimDisk::new(1);
    disk.inject(DiskFaults { capacity_bytes: Some(10), ..DiskFaults::default() });
    let file = disk.open(Path::new("/f"), OpenMode::CreateNew).unwrap();
    file.append(0, &[IoSlice::new(&[1; 8])]).now().unwrap();
    let error = file.append(8, &[IoSlice::new(&[2; 8])]).now().unwrap_err();
    assert_eq!(error.kind(), io::ErrorKind::StorageFull);
    assert_eq!(file.len().unwrap(), 10);
    assert_eq!(disk.space(Path::new("/")).unwrap().available, 0);
}

#[test]
fn slow_operations_complete_after_the_stall_ends() {
    let disk = SimDisk::new(1);
    let slow = DiskFaults { slow_permille: 1000, is_stalled: true, ..DiskFaults::default() };
    disk.inject(slow.clone());
    let file = disk.open(Path::new("/f"), OpenMode::CreateNew).unwrap();
    let Submitted::Pending(id) = file.append(0, &[IoSlice::new(b"x")]) else {
        panic!("the append must be pending")
    };
    let mut done = Vec::new();
    disk.completions(&mut done);
    assert!(done.is_empty());
    disk.inject(DiskFaults { is_stalled: false, ..slow });
    while done.is_empty() {
        disk.completions(&mut done);
    }
    assert_eq!(done[0].id, id);
}
