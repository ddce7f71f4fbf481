//! Limits the rate of a producer's connection while the disk cannot keep up.

use highwater_core::time::Instant;
use std::time::Duration;

/// The shortest pause that is imposed on a producer. Timers cannot measure a shorter pause, so its time is
/// carried over to the next one.
const PAUSE_MIN: Duration = Duration::from_millis(1);
/// The longest pause after a request. Five requests in flight then stay within a client's timeout of 30 seconds.
const PAUSE_MAX: Duration = Duration::from_secs(5);

/// Slows down one producer's connection while the disk cannot keep up. Each write adds a debt, measured as the
/// time that its bytes cost, and elapsed time repays the debt. Each connection has its own debt, so a small
/// producer never pauses because of large ones.
#[derive(Debug, Default)]
pub(super) struct ProducerPacer {
    repaid_at: Instant,
}

impl ProducerPacer {
    /// Returns how long the producer must pause after a write, so that the disk can keep up. `cost` is the
    /// minimum time that the write must take.
    ///
    /// Costs accumulate up to [`PAUSE_MAX`], and elapsed time reduces the total. The pause is that total, or
    /// `None` if it is below [`PAUSE_MIN`].
    pub(super) fn charge(&mut self, now: Instant, cost: Duration) -> Option<Duration> {
        self.repaid_at = (self.repaid_at.max(now) + cost).min(now + PAUSE_MAX);
        let debt = Duration::from_nanos(self.repaid_at.as_nanos() - now.as_nanos());
        (debt >= PAUSE_MIN).then_some(debt)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    #[test]
    fn a_producer_pauses_when_its_write_cost_exceeds_elapsed_time() {
        let (mut large, mut small) = (ProducerPacer::default(), ProducerPacer::default());
        let at = |at: u64| Instant::ZERO + ms(at);
        assert_eq!(large.charge(at(0), ms(3)), Some(ms(3)));
        assert_eq!(large.charge(at(1), ms(3)), Some(ms(5)), "a request that was read before the pause");
        assert_eq!(large.charge(at(6), ms(9000)), Some(PAUSE_MAX), "one request never costs more");
        for request in 0..1000 {
            assert_eq!(small.charge(at(request), Duration::from_micros(900)), None);
        }
    }
}
