//! Tests of the directory store: the store contract, unmounted file systems, crash leftovers and invalid names.

use crate::contract::{self, error_kind, list_names, put, wait};
use highwater_core::config::StoreSettings;
use highwater_tier::store::{Store, StoreErrorKind};
use std::fs::{self, File};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, SystemTime};
use tempfile::tempdir;

fn open(root: &Path) -> Arc<dyn Store> {
    let settings = StoreSettings { url: format!("file://{}", root.display()), ..StoreSettings::default() };
    highwater_store::open(&settings).expect("a directory opens")
}

fn entries(directory: &Path) -> Vec<String> {
    let entries = fs::read_dir(directory).expect("it is a directory");
    entries.map(|entry| entry.expect("it can be read").file_name().to_string_lossy().into_owned()).collect()
}

#[test]
fn directory_store_satisfies_the_contract_and_leaves_no_files() {
    let dir = tempdir().expect("a directory");
    let root = dir.path().join("new/store");
    contract::check(&*open(&root));
    assert_eq!(entries(&root), [".incoming"]);
    assert_eq!(entries(&root.join(".incoming")), [""; 0]);
    assert_eq!(fs::metadata(&root).expect("it was made").permissions().mode() & 0o077, 0, "it holds secrets");
}

#[test]
fn reading_a_mistyped_path_creates_no_directory() {
    let dir = tempdir().expect("a directory");
    assert_eq!(list_names(&*open(&dir.path().join("typo")), "claims/", None), [""; 0]);
    assert_eq!(entries(dir.path()), [""; 0]);
}

#[test]
fn unmounted_store_is_unavailable_rather_than_empty() {
    let dir = tempdir().expect("a directory");
    let root = dir.path().join("mount");
    let store = open(&root);
    put(&*store, "claims/0", "ours");
    fs::rename(&root, dir.path().join("away")).expect("it can be moved");
    fs::create_dir(&root).expect("the mount point stays");

    let unavailable = Some(StoreErrorKind::Unavailable);
    assert_eq!(error_kind(wait(store.get("claims/0", None))), unavailable);
    assert_eq!(error_kind(wait(store.list("claims/", None))), unavailable);
    assert_eq!(error_kind(wait(store.delete("claims/0"))), unavailable);
    assert_eq!(error_kind(wait(store.put("topics/a", Vec::new()))), unavailable);
    assert_eq!(entries(&root), [""; 0]);

    fs::rename(dir.path().join("away"), &root).expect("it can be moved back");
    assert_eq!(wait(store.get("claims/0", None)), Ok("ours".into()));
}

#[test]
fn cleanup_removes_crash_leftovers_but_not_writes_in_progress() {
    let dir = tempdir().expect("a directory");
    let incoming = dir.path().join(".incoming");
    fs::create_dir(&incoming).expect("it is new");
    let yesterday = SystemTime::now() - Duration::from_secs(86_400);
    File::create(incoming.join("crashed")).and_then(|file| file.set_modified(yesterday)).expect("a file");
    File::create(incoming.join("running")).expect("a file");

    put(&*open(dir.path()), "claims/0", "ours");
    assert_eq!(entries(&incoming), ["running"]);
}

#[test]
fn a_write_succeeds_while_deletions_remove_its_directory() {
    let dir = tempdir().expect("a directory");
    let store = open(dir.path());
    std::thread::scope(|scope| {
        for name in ["topics/a/0/one", "topics/a/0/two"] {
            let store = &*store;
            scope.spawn(move || {
                for _ in 0..100 {
                    put(store, name, "piece");
                    assert_eq!(wait(store.delete(name)), Ok(()));
                }
            });
        }
    });
}

#[test]
fn object_names_cannot_escape_the_directory() {
    let dir = tempdir().expect("a directory");
    let store = open(&dir.path().join("store"));
    let outside = dir.path().join("outside").display().to_string();
    for name in ["../outside", "a/../../outside", &outside, ""] {
        assert_eq!(error_kind(wait(store.put(name, Vec::new()))), Some(StoreErrorKind::Rejected), "{name}");
    }
}

#[test]
fn regular_file_as_store_root_is_rejected() {
    let file = tempfile::NamedTempFile::new().expect("a file");
    let error = wait(open(file.path()).list("claims/", None)).expect_err("the root is not a directory");
    assert_eq!(error.kind, StoreErrorKind::Rejected, "{error}");
    assert!(error.message.contains(&*file.path().to_string_lossy()), "{error}");
}
