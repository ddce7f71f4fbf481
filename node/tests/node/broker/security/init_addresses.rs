//! The ports and certificate names that `highwater secure init` accepts.

use super::assert_contains;
use crate::launcher::program;
use tempfile::TempDir;

#[track_caller]
fn check(dir: &TempDir, flags: &str, exit_code: i32, error: &str) {
    let output =
        program().args(["secure", "init", "."]).args(flags.split(' ')).current_dir(dir).output().unwrap();
    let stderr = String::from_utf8(output.stderr).unwrap();
    assert_eq!(output.status.code(), Some(exit_code), "{flags}: {stderr}");
    assert_contains(&stderr, &[error]);
}

#[test]
fn an_alt_name_is_added_only_to_the_certificate_of_its_node() {
    let dir = tempfile::tempdir().unwrap();
    for invalid in ["10.0.0.1", "0=a", "3=a", "1=", "1=a:9192", "1=0.0.0.0", "1=10.0.0"] {
        check(&dir, &format!("--node a,b --alt-name {invalid}"), 2, "--alt-name");
    }
    let flags = "--node a,b --alt-name 1=10.0.0.1,2=[fd00::2] --alt-name 1=a.internal";
    check(&dir, flags, 0, "");
    // Later runs verify the existing certificates.
    check(&dir, flags, 0, "");
    check(
        &dir,
        "--node a,b --alt-name 2=10.0.0.1",
        1,
        "node-2.pem already exists and is not valid for 10.0.0.1",
    );
}

#[test]
fn colliding_ports_are_refused_unless_the_settings_already_exist() {
    let dir = tempfile::tempdir().unwrap();
    let colliding = "--node localhost:9193,127.0.0.1:9293";
    check(&dir, colliding, 2, "the peer port of node 1 and the client port of node 2");
    assert_eq!(std::fs::read_dir(&dir).unwrap().count(), 0);
    check(&dir, "--node a:9193,b:9293", 0, "");
    check(&dir, colliding, 0, "");
}
