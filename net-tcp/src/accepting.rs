//! Support for accept loops when connections cannot be accepted: a backoff, a rate limit for warnings, and the
//! text of the warning.

use std::fmt;
use std::io;
use std::time::Duration;
use tokio::time::Instant;

/// How long a listener waits after a failed accept before it tries again. The usual cause is too many open
/// files, so an immediate retry would fail as well.
pub const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);
/// The minimum interval between two log messages about a persistent or recurring failure to accept connections.
const LOG_INTERVAL: Duration = Duration::from_secs(30);

/// The OS error codes EMFILE and ENFILE: the process or the system has reached its limit of open files.
const OUT_OF_FILES: [i32; 2] = [24, 23];

/// Rate-limits a listener's warnings about connections that it could not accept, and counts the suppressed
/// warnings.
#[derive(Debug, Default)]
pub struct AcceptLogLimiter {
    last_logged_at: Option<Instant>,
    suppressed: u64,
}

impl AcceptLogLimiter {
    /// Records a failure to accept a connection. Returns `None` if the warning should be suppressed. Otherwise
    /// returns the number of warnings suppressed since the last one was logged.
    pub fn record_failure(&mut self, now: Instant) -> Option<u64> {
        if self
            .last_logged_at
            .is_some_and(|last_logged_at| now.saturating_duration_since(last_logged_at) < LOG_INTERVAL)
        {
            self.suppressed += 1;
            return None;
        }
        self.last_logged_at = Some(now);
        Some(std::mem::take(&mut self.suppressed))
    }
}

/// Formats an accept error for the log, with advice for the operator if the limit of open files is reached.
#[derive(Debug)]
pub struct AcceptFailure<'a>(pub &'a io::Error);

impl fmt::Display for AcceptFailure<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "a connection cannot be accepted: {}", self.0)?;
        match self.0.raw_os_error() {
            Some(code) if OUT_OF_FILES.contains(&code) => f.write_str(
                "; whoever connects waits until others leave: raise the limit of open files (ulimit -n, or LimitNOFILE= of \
                 a service)",
            ),
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repeated_failures_are_logged_once_per_interval() {
        let (mut limiter, start) = (AcceptLogLimiter::default(), Instant::now());
        let logged: Vec<_> =
            (0..601).filter_map(|n| limiter.record_failure(start + n * ACCEPT_BACKOFF)).collect();
        assert_eq!(logged, [0, 299, 299]);
    }

    #[test]
    fn too_many_open_files_error_includes_advice() {
        let message = |error: io::Error| AcceptFailure(&error).to_string();
        let full = message(io::Error::from_raw_os_error(24));
        assert!(full.contains("(os error 24)") && full.contains("ulimit -n"), "{full}");
        let reset = message(io::Error::from(io::ErrorKind::ConnectionReset));
        assert_eq!(reset, "a connection cannot be accepted: connection reset");
    }
}
