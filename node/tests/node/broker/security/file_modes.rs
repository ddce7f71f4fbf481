//! Other accounts of the machine cannot read a node's data.

use super::super::harness::Serve;
use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

fn mode(path: &Path) -> u32 {
    fs::metadata(path).unwrap().permissions().mode() & 0o1777
}

#[test]
fn a_data_directory_is_closed_unless_it_is_shared_on_purpose() {
    let root = tempfile::tempdir().unwrap();
    for (before, after) in [(None, 0o700), (Some(0o755), 0o700), (Some(0o750), 0o750), (Some(0o1777), 0o1777)]
    {
        let dir = root.path().join(format!("{before:?}"));
        if let Some(mode) = before {
            fs::create_dir(&dir).unwrap();
            fs::set_permissions(&dir, Permissions::from_mode(mode)).unwrap();
        }
        let broker = Serve::at(&dir).start();
        broker.command("topic create salaries --partitions 1");
        broker.command("produce salaries --file Cargo.toml");
        assert_eq!(mode(&dir), after);
        for entry in ["salaries-0", "meta.properties"] {
            assert_eq!(mode(&dir.join(entry)) & 0o007, 0, "{entry}");
        }
    }
}
