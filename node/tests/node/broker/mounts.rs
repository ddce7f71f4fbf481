//! File systems for a single test, in a mount namespace that lives as long as a helper process.

use super::harness::Serve;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

/// A file system that a shell command has mounted below a directory.
pub(crate) struct Mounted {
    holder: Child,
    root: PathBuf,
}

impl Mounted {
    /// Runs the script `mount` with `root` as `$1`. Prints a notice and returns `None` if mounting fails.
    pub(crate) fn new(root: &Path, mount: &str) -> Option<Self> {
        let mounted = Self::try_new(root, mount);
        if mounted.is_none() {
            println!("skipped: cannot mount a file system, even in a private namespace");
        }
        mounted
    }

    fn try_new(root: &Path, mount: &str) -> Option<Self> {
        let script = format!("{mount} && echo mounted && exec sleep 600");
        let mut holder = Command::new("unshare")
            .args(["-m", "sh", "-c", &script, "sh"])
            .arg(root)
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .spawn()
            .ok()?;
        let mut line = String::new();
        let stdout = holder.stdout.take().expect("a pipe");
        let mounted = Self { holder, root: root.to_owned() };
        std::io::BufRead::read_line(&mut std::io::BufReader::new(stdout), &mut line).ok()?;
        (line == "mounted\n").then_some(mounted)
    }

    /// Returns a broker that runs in the namespace, with its data in `dir`.
    pub(crate) fn serve(&self, dir: &str) -> Serve {
        let namespace = format!("--mount=/proc/{}/ns/mnt", self.holder.id());
        Serve::at(&self.root.join(dir)).wrapped_in(&["nsenter", &namespace])
    }

    /// Returns the path through which the test process reaches a file in the namespace.
    pub(crate) fn path(&self, name: &str) -> PathBuf {
        let inside = self.root.strip_prefix("/").expect("temporary directories have absolute names");
        PathBuf::from(format!("/proc/{}/root", self.holder.id())).join(inside).join(name)
    }
}

impl Drop for Mounted {
    fn drop(&mut self) {
        // The process may have exited already.
        let _ = self.holder.kill();
        let _ = self.holder.wait();
    }
}
