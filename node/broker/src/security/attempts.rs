//! Delays the authentication results of a client that fails repeatedly.

use highwater_core::sorted::SortedMap;
use highwater_core::time::Instant;
use std::net::IpAddr;
use std::time::Duration;

/// The interval at which the node ages its counts of authentication failures. It ages them sooner if it has
/// counted `CLIENTS_MAX` clients in one interval. A client's count is forgotten once it has aged twice without
/// a new attempt by that client.
const GENERATION_DURATION: Duration = Duration::from_secs(60);
const CLIENTS_MAX: usize = 10_000;
const NAME_BYTES_MAX: usize = 64;
const DOUBLINGS_MAX: u32 = 4;

/// Counts recent authentication failures by address and claimed user, so that other users at the same address
/// are not delayed.
#[derive(Debug, Default)]
pub struct FailedAuthAttempts {
    newer: SortedMap<(IpAddr, String), u32>,
    older: SortedMap<(IpAddr, String), u32>,
    rotated_at: Instant,
}

impl FailedAuthAttempts {
    /// Records an authentication attempt, and returns the multiple of the configured delay by which its result
    /// must be delayed. The multiple is 0 for a success without recent failures. Otherwise it starts at 1 and
    /// doubles with each earlier consecutive failure, up to 16. A success after a failure is delayed too;
    /// otherwise the delay itself would reveal a failure.
    pub fn record_attempt(&mut self, now: Instant, host: IpAddr, user: &str, has_failed: bool) -> u32 {
        if now.since(self.rotated_at) >= GENERATION_DURATION || self.newer.len() >= CLIENTS_MAX {
            (self.older, self.rotated_at) = (std::mem::take(&mut self.newer), now);
        }
        let client = (host, user[..user.floor_char_boundary(NAME_BYTES_MAX)].to_owned());
        let failures = self.newer.remove(&client).or_else(|| self.older.remove(&client)).unwrap_or(0);
        if has_failed {
            self.newer.insert(client, DOUBLINGS_MAX.min(failures + 1));
        }
        u32::from(has_failed || failures > 0) << failures
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_repeated_failures_increase_the_delay() {
        let mut attempts = FailedAuthAttempts::default();
        let mut delays =
            |user, has_failed| attempts.record_attempt(Instant::ZERO, [10, 0, 0, 1].into(), user, has_failed);
        assert_eq!([true; 6].map(|has_failed| delays("ada", has_failed)), [1, 2, 4, 8, 16, 16]);
        assert_eq!([delays("bob", false), delays("ada", false), delays("ada", false)], [0, 16, 0]);
    }
}
