//! Tests of the directory store: the store contract, unmounted file systems, crash leftovers and invalid names.

use crate::contract::{self, kind, names, put, wait};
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
fn a_directory_keeps_the_contract_and_leaves_nothing_behind() {
    let dir = tempdir().expect("a directory");
    let root = dir.path().join("new/store");
    contract::check(&*open(&root));
    assert_eq!(entries(&root), [".incoming"]);
    assert_eq!(entries(&root.join(".incoming")), [""; 0]);
    assert_eq!(fs::metadata(&root).expect("it was made").permissions().mode() & 0o077, 0, "it holds secrets");
}

#[test]
fn reading_a_mistyped_path_makes_no_directory() {
    let dir = tempdir().expect("a directory");
    assert_eq!(names(&*open(&dir.path().join("typo")), "claims/", None), [""; 0]);
    assert_eq!(entries(dir.path()), [""; 0]);
}

#[test]
fn a_store_that_is_unmounted_is_away_and_not_empty() {
    let dir = tempdir().expect("a directory");
    let root = dir.path().join("mount");
    let store = open(&root);
    put(&*store, "claims/0", "ours");
    fs::rename(&root, dir.path().join("away")).expect("it can be moved");
    fs::create_dir(&root).expect("the mount point stays");

    let away = Some(StoreErrorKind::Unavailable);
    assert_eq!(kind(wait(store.get("claims/0", None))), away);
    assert_eq!(kind(wait(store.list("claims/", None))), away);
    assert_eq!(kind(wait(store.delete("claims/0"))), away);
    assert_eq!(kind(wait(store.put("topics/a", Vec::new()))), away);
    assert_eq!(entries(&root), [""; 0]);

    fs::rename(dir.path().join("away"), &root).expect("it can be moved back");
    assert_eq!(wait(store.get("claims/0", None)), Ok("ours".into()));
}

#[test]
fn leftovers_of_a_crash_go_and_the_writes_of_other_nodes_stay() {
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
fn no_name_leads_out_of_the_directory() {
    let dir = tempdir().expect("a directory");
    let store = open(&dir.path().join("store"));
    let outside = dir.path().join("outside").display().to_string();
    for name in ["../outside", "a/../../outside", &outside, ""] {
        assert_eq!(kind(wait(store.put(name, Vec::new()))), Some(StoreErrorKind::Refused), "{name}");
    }
}

#[test]
fn a_file_in_place_of_the_directory_is_refused() {
    let file = tempfile::NamedTempFile::new().expect("a file");
    let error = wait(open(file.path()).list("claims/", None)).expect_err("the root is not a directory");
    assert_eq!(error.kind, StoreErrorKind::Refused, "{error}");
    assert!(error.message.contains(&*file.path().to_string_lossy()), "{error}");
}
