//! Tests of opening the data directory, and of the errors that an operator sees when it cannot be used.

use highwater_broker::storage::disk::RealDisk;
use highwater_broker::storage::log::{DataDir, DataDirConfig, DataDirError, LogContext};
use highwater_core::ids::{BrokerId, DirectoryId};
use std::path::Path;
use std::sync::Arc;

fn config(path: &Path) -> DataDirConfig {
    DataDirConfig {
        path: path.to_owned(),
        node_id: BrokerId(1),
        cluster_id: None,
        cluster_id_if_new: Some("first-cluster".to_owned()),
        directory_id_if_new: DirectoryId([7; 16]),
        initial_controllers_if_new: None,
        available_bytes_min: 0,
        spare_bytes: Default::default(),
    }
}

fn open(config: &DataDirConfig) -> Result<DataDir, DataDirError> {
    DataDir::open(LogContext::new(Arc::new(RealDisk), 8), config)
}

fn open_error_message(config: &DataDirConfig) -> String {
    open(config).expect_err("the directory cannot be used").to_string()
}

#[test]
fn directory_is_created_with_its_parents_and_retains_its_cluster_id() {
    let root = tempfile::tempdir().unwrap();
    let path = root.path().join("deep/down");
    assert_eq!(open(&config(&path)).unwrap().cluster_id().as_deref(), Some("first-cluster"));
    let reopened = DataDirConfig { cluster_id_if_new: Some("other".to_owned()), ..config(&path) };
    assert_eq!(open(&reopened).unwrap().cluster_id().as_deref(), Some("first-cluster"));
}

#[test]
fn directory_id_is_stable_and_is_assigned_to_a_directory_of_an_older_release() {
    let root = tempfile::tempdir().unwrap();
    assert_eq!(open(&config(root.path())).unwrap().directory_id(), DirectoryId([7; 16]));
    let other = DataDirConfig { directory_id_if_new: DirectoryId([8; 16]), ..config(root.path()) };
    assert_eq!(open(&other).unwrap().directory_id(), DirectoryId([7; 16]), "the directory retains its id");

    let path = root.path().join("meta.properties");
    let text = std::fs::read_to_string(&path).unwrap();
    let lines: Vec<&str> = text.lines().filter(|line| !line.starts_with("directory.id")).collect();
    std::fs::write(&path, lines.join("\n")).unwrap();
    assert_eq!(open(&other).unwrap().directory_id(), DirectoryId([8; 16]));
    assert_eq!(
        open(&config(root.path())).unwrap().directory_id(),
        DirectoryId([8; 16]),
        "the new id is persisted"
    );
}

#[test]
fn directory_without_a_cluster_id_joins_only_one_cluster() {
    let root = tempfile::tempdir().unwrap();
    let joining = DataDirConfig { cluster_id_if_new: None, ..config(root.path()) };
    let dir = open(&joining).unwrap();
    assert_eq!(dir.cluster_id(), None);
    dir.join_cluster("found").unwrap();
    dir.join_cluster("found").unwrap();
    assert!(dir.join_cluster("other").is_err());
    drop(dir);
    assert_eq!(open(&joining).unwrap().cluster_id().as_deref(), Some("found"));
}

#[test]
fn directory_retains_its_initial_controllers() {
    let root = tempfile::tempdir().unwrap();
    let initial = DataDirConfig {
        cluster_id_if_new: None,
        initial_controllers_if_new: Some("1@a:1,2@b:1".to_owned()),
        ..config(root.path())
    };
    let dir = open(&initial).unwrap();
    dir.join_cluster("found").unwrap();
    drop(dir);
    let dir = open(&config(root.path())).unwrap();
    assert_eq!(dir.initial_controllers(), Some("1@a:1,2@b:1"), "neither joining nor starting changes them");

    let single_node = tempfile::tempdir().unwrap();
    assert_eq!(open(&config(single_node.path())).unwrap().initial_controllers(), None);
    let later =
        DataDirConfig { initial_controllers_if_new: Some("1@a:1".to_owned()), ..config(single_node.path()) };
    assert_eq!(
        open(&later).unwrap().initial_controllers(),
        None,
        "a node that bootstrapped alone ignores initial controllers that are set later"
    );
}

#[test]
fn a_directory_is_formatted_once() {
    let root = tempfile::tempdir().unwrap();
    let context = || LogContext::new(Arc::new(RealDisk), 8);
    drop(DataDir::format(context(), &config(root.path())).unwrap());
    let second_format = DataDir::format(context(), &config(root.path())).map(|_| ());
    assert!(matches!(second_format, Err(DataDirError::Formatted(_))), "{second_format:?}");
    assert!(
        open(&config(root.path())).unwrap().last_run().was_clean,
        "nothing is recovered at the first start"
    );
}

#[test]
fn second_open_fails_while_the_directory_is_in_use() {
    let root = tempfile::tempdir().unwrap();
    let first = open(&config(root.path())).unwrap();
    assert!(open_error_message(&config(root.path())).ends_with("is in use by another process"));
    drop(first);
    open(&config(root.path())).unwrap();
}

#[test]
fn newer_format_and_other_node_or_cluster_are_rejected_with_specific_errors() {
    let root = tempfile::tempdir().unwrap();
    drop(open(&config(root.path())).unwrap());
    let other_node = DataDirConfig { node_id: BrokerId(2), ..config(root.path()) };
    assert!(open_error_message(&other_node).ends_with("belongs to node 1, but node 2 is configured"));
    let other_cluster = DataDirConfig { cluster_id: Some("x".to_owned()), ..config(root.path()) };
    assert!(
        open_error_message(&other_cluster)
            .ends_with("belongs to cluster first-cluster, but cluster x is configured")
    );

    let path = root.path().join("meta.properties");
    let text = std::fs::read_to_string(&path).unwrap();
    std::fs::write(&path, text.replace("highwater.format=1", "highwater.format=99")).unwrap();
    assert!(matches!(open(&config(root.path())), Err(DataDirError::FormatTooNew { .. })));
    assert!(open_error_message(&config(root.path())).contains("has format version 99"));
}

#[test]
fn foreign_directory_is_rejected() {
    let root = tempfile::tempdir().unwrap();
    std::fs::write(root.path().join("holiday.jpg"), b"x").unwrap();
    assert!(open_error_message(&config(root.path())).ends_with("it has holiday.jpg but no meta.properties"));
    std::fs::remove_file(root.path().join("holiday.jpg")).unwrap();
    // A `meta.properties` file as Apache Kafka writes it.
    std::fs::write(root.path().join("meta.properties"), "version=1\nnode.id=1\ncluster.id=k\n").unwrap();
    assert!(open_error_message(&config(root.path())).contains("no highwater.format"));
}

#[test]
fn unusable_path_is_reported_and_lost_recovery_points_mean_unclean_shutdown() {
    let root = tempfile::tempdir().unwrap();
    let file = root.path().join("file");
    std::fs::write(&file, b"x").unwrap();
    assert!(open_error_message(&config(&file)).starts_with("cannot read the data directory"));

    let path = root.path().join("data");
    drop(open(&config(&path)).unwrap());
    std::fs::write(path.join("recovery-points"), b"garbage that is long enough").unwrap();
    let dir = open(&config(&path)).unwrap();
    assert!(!dir.last_run().was_clean);
    dir.close().unwrap();
    std::fs::remove_file(path.join("recovery-points")).unwrap();
    assert!(!open(&config(&path)).unwrap().last_run().was_clean);
}

#[test]
fn low_water_mark_is_compared_with_available_space() {
    let root = tempfile::tempdir().unwrap();
    let dir = open(&DataDirConfig { available_bytes_min: u64::MAX, ..config(root.path()) }).unwrap();
    assert!(dir.is_low_on_space().unwrap());
    drop(dir);
    assert!(!open(&config(root.path())).unwrap().is_low_on_space().unwrap());
}
