//! Spawns a node's process, finds it again through its directory, and signals it.

use super::layout::Layout;
use highwater_broker::runtime::os::{self, ProcessSignal};
use highwater_command_support::dev_cluster;
use highwater_operations::CliError;
use std::fs::File;
use std::io::{self, Write};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::time::{Duration, Instant};

/// The polling interval while waiting for a process to exit.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The number of log lines to show for a node that failed to start.
const LOG_LINES_MAX: usize = 12;

/// A node's directory, and the process that runs on it, if any.
#[derive(Clone, Debug)]
pub(in crate::cli) struct NodeProcess {
    pub(in crate::cli) id: u16,
    node_dir: PathBuf,
}

/// A process that is certainly the node's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::cli) struct Pid(pub(in crate::cli) u32);

impl NodeProcess {
    pub(in crate::cli) fn of(layout: &Layout, id: u16) -> Self {
        Self { id, node_dir: layout.node_dir(id) }
    }

    /// The node's process, if it runs (or is paused).
    pub(in crate::cli) fn running(&self) -> Option<Pid> {
        dev_cluster::process(&self.node_dir).map(Pid).or_else(|| self.of_earlier_release())
    }

    /// Earlier releases took no lock. They recorded the process's start time, which is available only on Linux.
    fn of_earlier_release(&self) -> Option<Pid> {
        let pid: u32 = read(&self.node_dir.join("pid"))?.parse().ok()?;
        let started_at: u64 = read(&self.node_dir.join("start"))?.parse().ok()?;
        (start_time(pid)? == started_at).then_some(Pid(pid))
    }

    /// Spawns the node and records its process id. The node can outlive its parent.
    pub(in crate::cli) fn spawn(&self, layout: &Layout) -> Result<Child, CliError> {
        let failed = |error: io::Error| CliError::new(format!("node {} cannot be started: {error}", self.id));
        let binary = std::env::current_exe().map_err(failed)?;
        // Remove these files first, so that readers cannot confuse the previous process with the new one.
        for name in ["pid", "start"] {
            match std::fs::remove_file(self.node_dir.join(name)) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(failed(error)),
                _ => {}
            }
        }
        let out = File::create(self.node_dir.join("out")).map_err(failed)?;
        let log =
            File::options().append(true).create(true).open(self.node_dir.join("log")).map_err(failed)?;
        let mut command = Command::new(binary);
        // Use a separate process group, so that Ctrl-C reaches only the parent, which stops the nodes gracefully.
        command.args(layout.serve_arguments(self.id)?).stdout(out).stderr(log).process_group(0);
        self.spawn_with_lock(command).map_err(failed)
    }

    /// The process inherits the locked file with its id as standard input, which a node never reads or closes.
    fn spawn_with_lock(&self, mut command: Command) -> io::Result<Child> {
        let unfinished = self.node_dir.join("pid.new");
        let mut file = File::create(&unfinished)?;
        file.try_lock()?;
        let mut child = command.stdin(file.try_clone()?).spawn()?;
        let noted = writeln!(file, "{}", child.id())
            .and_then(|()| std::fs::rename(unfinished, self.node_dir.join("pid")));
        if noted.is_err() {
            // Without the pid file, no command could find the process to stop it.
            child.kill()?;
        }
        noted.map(|()| child)
    }

    /// Whether this process was the last that was started here.
    pub(in crate::cli) fn is_newest(&self, pid: u32) -> bool {
        read(&self.node_dir.join("pid")) == Some(pid.to_string())
    }

    /// Whether the node has printed its `ready` line since it was started.
    pub(in crate::cli) fn is_ready(&self) -> bool {
        dev_cluster::is_ready(&self.node_dir)
    }

    /// The URL of the web UI, from the `ready` line.
    pub(in crate::cli) fn page(&self) -> Option<String> {
        self.ready_field("page=")
    }

    /// The URL of the schema registry, from the `ready` line.
    pub(in crate::cli) fn schemas(&self) -> Option<String> {
        self.ready_field("schemas=")
    }

    /// The URL for records over HTTP, from the `ready` line.
    pub(in crate::cli) fn http(&self) -> Option<String> {
        self.ready_field("http=")
    }

    fn ready_field(&self, key: &str) -> Option<String> {
        let line = read(&self.node_dir.join("out"))?;
        line.split_whitespace().find_map(|word| word.strip_prefix(key)).map(str::to_owned)
    }

    /// The end of its log.
    pub(in crate::cli) fn log_end(&self) -> String {
        let text = std::fs::read(self.node_dir.join("log")).unwrap_or_default();
        let text = String::from_utf8_lossy(&text[text.len().saturating_sub(16 << 10)..]);
        let lines: Vec<&str> = text.lines().collect();
        lines[lines.len().saturating_sub(LOG_LINES_MAX)..].join("\n")
    }

    /// Sends a signal to the process.
    pub(in crate::cli) fn signal(&self, pid: Pid, signal: ProcessSignal) -> Result<(), CliError> {
        match os::signal(pid.0, signal) {
            // It has just ended.
            Err(error) if error.raw_os_error() == Some(libc::ESRCH) => Ok(()),
            result => result
                .map_err(|error| CliError::new(format!("node {} (process {}): {error}", self.id, pid.0))),
        }
    }

    /// Waits until the process is gone; false if it is still there after that time.
    pub(in crate::cli) fn wait_gone(&self, pid: Pid, at_most: Duration) -> bool {
        let deadline = Instant::now() + at_most;
        while self.running() == Some(pid) {
            if Instant::now() >= deadline {
                return false;
            }
            std::thread::sleep(POLL_INTERVAL);
        }
        true
    }
}

fn read(path: &Path) -> Option<String> {
    std::fs::read_to_string(path).ok().map(|text| text.trim().to_owned())
}

/// Returns a live process's start time in clock ticks, or `None` if it has exited or is a zombie.
fn start_time(pid: u32) -> Option<u64> {
    parse_start_time(&std::fs::read_to_string(format!("/proc/{pid}/stat")).ok()?)
}

/// Parses the start time from `/proc/PID/stat`. A process counts as live until its last thread exits, because it holds
/// its ports and its directory until then.
fn parse_start_time(stat: &str) -> Option<u64> {
    // The command name may contain any character, including parentheses.
    let mut fields = stat.rsplit_once(')')?.1.split_whitespace();
    let is_dead = matches!(fields.next()?, "Z" | "X" | "x");
    let threads: u32 = fields.nth(16)?.parse().ok()?;
    let started_at = fields.nth(1)?.parse().ok()?;
    (!is_dead || threads > 1).then_some(started_at)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node_dir() -> (tempfile::TempDir, NodeProcess) {
        let dir = tempfile::tempdir().unwrap();
        let node_dir = dir.path().to_owned();
        (dir, NodeProcess { id: 1, node_dir })
    }

    #[cfg(target_os = "linux")]
    #[test]
    fn a_process_of_an_earlier_release_is_identified_by_its_start_time() {
        let (_dir, node) = node_dir();
        assert_eq!(node.running(), None);
        let me = std::process::id();
        std::fs::write(node.node_dir.join("pid"), me.to_string()).unwrap();
        std::fs::write(node.node_dir.join("start"), start_time(me).unwrap().to_string()).unwrap();
        assert_eq!(node.running(), Some(Pid(me)));
        assert!(node.is_newest(me) && !node.is_newest(me + 1));
        std::fs::write(node.node_dir.join("start"), "1").unwrap();
        assert_eq!(node.running(), None, "the process id has been reused");
    }

    #[test]
    fn a_dead_child_is_gone_before_it_is_reaped() {
        let (_dir, node) = node_dir();
        let mut command = Command::new("sleep");
        command.arg("1000");
        let mut child = node.spawn_with_lock(command).unwrap();
        let pid = Pid(child.id());
        assert_eq!(node.running(), Some(pid));
        child.kill().unwrap();
        assert!(node.wait_gone(pid, Duration::from_secs(60)));
        child.wait().unwrap();
    }

    #[test]
    fn a_process_lives_as_long_as_one_of_its_threads() {
        let stat = |state: &str, threads: u32| {
            format!("7 (a (b) c) {state} 1 7 7 0 -1 4194304 9 0 0 0 1 2 0 0 20 0 {threads} 0 4711 0 0\n")
        };
        assert_eq!(parse_start_time(&stat("S", 3)), Some(4711));
        assert_eq!(
            parse_start_time(&stat("Z", 2)),
            Some(4711),
            "its first thread is dead, another one holds its ports"
        );
        assert_eq!(parse_start_time(&stat("Z", 1)), None);
        assert_eq!(parse_start_time(&stat("X", 0)), None);
    }

    #[test]
    fn readiness_and_the_end_of_the_log_are_read_from_files() {
        let (_dir, node) = node_dir();
        assert!(!node.is_ready());
        std::fs::write(node.node_dir.join("out"), "ready listen=127.0.0.1:1\n").unwrap();
        assert!(node.is_ready());
        let lines: String = (0..100).map(|n| format!("line {n}\n")).collect();
        std::fs::write(node.node_dir.join("log"), lines).unwrap();
        assert!(node.log_end().starts_with("line 88\n") && node.log_end().ends_with("line 99"));
    }
}
