//! Process statistics from the operating system, and the number of dropped log lines.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, SystemTime};

#[derive(Clone, Debug)]
pub(crate) struct Process {
    started: SystemTime,
    log_lines_lost: Arc<AtomicU64>,
}

impl Process {
    /// Records the current time as the start of the process.
    pub(crate) fn started(log_lines_lost: Arc<AtomicU64>) -> Self {
        Self { started: SystemTime::now(), log_lines_lost }
    }

    /// The number of log lines that were dropped because the log's reader stalled.
    pub(crate) fn log_lines_lost(&self) -> u64 {
        self.log_lines_lost.load(Relaxed)
    }

    /// Seconds from the epoch to the start.
    pub(crate) fn start_time_seconds(&self) -> f64 {
        self.started.duration_since(SystemTime::UNIX_EPOCH).unwrap_or(Duration::ZERO).as_secs_f64()
    }

    /// The resident set size, or `None` on systems without `/proc/self/status`.
    pub(crate) fn resident_bytes(&self) -> Option<u64> {
        resident_bytes_of(&std::fs::read_to_string("/proc/self/status").ok()?)
    }

    /// How many files and sockets are open.
    pub(crate) fn open_fds(&self) -> Option<u64> {
        let count =
            std::fs::read_dir("/dev/fd").or_else(|_| std::fs::read_dir("/proc/self/fd")).ok()?.count();
        // Exclude the descriptor of the directory listing itself.
        u64::try_from(count).ok().map(|n| n.saturating_sub(1))
    }

    /// Processor time so far, user and system.
    pub(crate) fn cpu_seconds(&self) -> Option<f64> {
        highwater_broker::runtime::os::cpu_time().ok().map(|time| time.as_secs_f64())
    }
}

/// `VmRSS` of a `/proc/PID/status`.
fn resident_bytes_of(status: &str) -> Option<u64> {
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"))?;
    let kib: u64 = line.trim().strip_suffix("kB")?.trim().parse().ok()?;
    kib.checked_mul(1024)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn resident_memory_is_read_from_the_status_file() {
        let status = "Name:\thighwater\nVmPeak:\t  999 kB\nVmRSS:\t   15360 kB\nThreads:\t7\n";
        assert_eq!(resident_bytes_of(status), Some(15 << 20));
        assert_eq!(resident_bytes_of("Name:\tkthread\n"), None);
    }
}
