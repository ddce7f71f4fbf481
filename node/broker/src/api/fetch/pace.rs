//! The pace for a consumer of librdkafka that is served faster than it can use its records.
//!
//! librdkafka fetches into a queue. Once that is full it stops asking for a second (`fetch.queue.backoff.ms`), although its
//! application empties the queue in a tenth of that time. So the faster a broker is, the less such a consumer reads.
//!
//! ```text
//!  not paced  ███·········███·········███·········     a burst and its pause are a cycle
//!  paced      ███·········███·········▄▄▄▄▄▄▄▄▄▄▄▄
//! ```
//!
//! A broker sees only the pause. One pause may be the application's own, such as a warm-up or a checkpoint, so it takes two in a
//! row, each as long as the back-off. What the application can take lies between the rate of the burst and that of the whole
//! cycle, so the pace starts between the two, and rises until the next pause. Only a consumer that is behind is ever held back.
//! One that reads less under a pace is left alone.
//!
//! On the broker's own machine no network slows the fetches down, and only the fastest applications keep up. Such a consumer gets
//! short answers from its first back-off on: its application catches up during each round trip. One that keeps up would lose by them.
//! From several leaders a consumer fetches side by side, and no application keeps up. There its pace begins at once.
//!
//! A wait for the object store is a part of the burst. It is no pause of the consumer, nor has the consumer caught up.

use super::Pending;
use crate::api::pace::Pace;
use highwater_core::time::Instant;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

/// A shorter silence costs little. After a longer one the queue was still full, so the application was not idle.
const PAUSE: RangeInclusive<Duration> = Duration::from_millis(250)..=Duration::from_millis(1500);
/// The longest answer to a consumer on the same machine. With twice as much, its queue overflows again.
const NEAR_ANSWER_BYTES: usize = 224 << 10;
/// The records a second with which such a consumer begins, from all leaders together. librdkafka's work is for each record.
const NEAR_RECORD_RATE: f64 = 500_000.0;
/// By how much that rate rises in [`RECOVERY`].
const NEAR_RISE: f64 = 3.0;
/// A pause is at least so many times the usual distance of two fetches. A slow network makes none.
const PAUSE_TURNS_MIN: u32 = 8;
/// A smaller burst fills no queue.
const BURST_BYTES_MIN: f64 = (4 << 20) as f64;
/// A pace starts at no more than this part of the rate that led to the pause.
const CUT: f64 = 0.75;
/// After this time it has risen to that rate again.
const RECOVERY: Duration = Duration::from_secs(12);
/// It ends after this time without a pause.
const LIFETIME: Duration = Duration::from_secs(60);
/// How long a consumer is left alone whom a pace did not help.
const TRUCE: Duration = Duration::from_secs(30);
/// Answers stay large enough to be worth this time, since timers count in milliseconds.
const TURN_MIN: Duration = Duration::from_millis(10);

/// What one connection's fetches have shown.
#[derive(Debug, Default)]
pub(in crate::api) struct FetchPace {
    burst: Option<Burst>,
    limit: Option<Limit>,
    owed: Pace,
    left_alone_until: Instant,
    /// The burst before this one ended in a back-off.
    has_backed_off: bool,
    /// Until then a consumer on the broker's machine gets short answers.
    short_until: Instant,
    /// An answer has been full.
    was_behind: bool,
    /// The last fetch, if it had to wait for the object store. Only the next one learns what became of it.
    at_store: Option<Arc<Pending>>,
}

/// What a broker knows of the topic that a consumer reads.
#[derive(Clone, Copy, Debug)]
pub(super) struct TopicShape {
    pub(super) leaders: usize,
    /// The mean size of a record in the log.
    pub(super) record_bytes: f64,
}

/// Full answers in a row.
#[derive(Debug)]
struct Burst {
    began: Instant,
    /// From when the next fetch was welcome.
    ended: Instant,
    answers: u32,
    bytes: f64,
}

/// Rates are in bytes a second.
#[derive(Clone, Copy, Debug)]
struct Limit {
    since: Instant,
    first_rate: f64,
    /// The rate that led to the pause.
    failed_rate: f64,
    /// What the consumer read in a cycle without a pace.
    free_rate: f64,
    /// The time that an answer is to be worth: no less than its way there and back takes.
    turn: Duration,
}

impl Limit {
    fn rate(&self, now: Instant) -> f64 {
        let recovered = now.since(self.since).div_duration_f64(RECOVERY);
        self.first_rate * (self.failed_rate / self.first_rate).powf(recovered)
    }
}

impl FetchPace {
    /// A fetch has come, `is_near` if from the broker's machine. The most bytes that its answer is to have.
    pub(super) fn asked(&mut self, now: Instant, is_near: bool) -> usize {
        if let Some(fetch) = self.at_store.take() {
            self.store_answered(fetch.cold_answer());
        }
        self.limit.take_if(|limit| now.since(limit.since) > LIFETIME);
        if let Some(burst) = self.burst.take_if(|burst| now.since(burst.ended) >= *PAUSE.start()) {
            self.paused(now, &burst);
        }
        match self.limit {
            Some(limit) => (limit.rate(now) * limit.turn.as_secs_f64()) as usize,
            None if is_near && now < self.short_until => NEAR_ANSWER_BYTES,
            None => usize::MAX,
        }
    }

    /// A consumer on the broker's machine is behind. The first time, `topic` decides whether its pace begins now.
    pub(super) fn is_near_and_behind(&mut self, now: Instant, topic: impl FnOnce() -> Option<TopicShape>) {
        if std::mem::replace(&mut self.was_behind, true) {
            return;
        }
        self.limit = topic().filter(|topic| topic.leaders > 1).map(|topic| {
            let first_rate = NEAR_RECORD_RATE * topic.record_bytes.max(1.0) / topic.leaders as f64;
            Limit {
                since: now,
                first_rate,
                failed_rate: first_rate * NEAR_RISE,
                free_rate: 0.0,
                turn: TURN_MIN,
            }
        });
    }

    /// The fetch was answered at once with so many bytes, and there are more. How long the next one is to wait.
    pub(super) fn is_behind(&mut self, now: Instant, bytes: usize) -> Option<Duration> {
        let worth = self.limit.map(|limit| Duration::from_secs_f64(bytes as f64 / limit.rate(now)));
        let wait = worth.and_then(|worth| self.owed.brought(now, worth));
        self.add_to_burst(now, wait.unwrap_or_default(), bytes);
        wait
    }

    fn add_to_burst(&mut self, now: Instant, wait: Duration, bytes: usize) {
        let burst = self.burst.get_or_insert(Burst { began: now, ended: now, answers: 0, bytes: 0.0 });
        burst.ended = now + wait;
        burst.answers = burst.answers.saturating_add(1);
        burst.bytes += bytes as f64;
    }

    /// The fetch waits for the object store.
    pub(super) fn waits_for_store(&mut self, fetch: Arc<Pending>) {
        self.at_store = Some(fetch);
    }

    /// A fetch that waited for the object store was answered then, with so many bytes; `None` if not in full. The store has
    /// held it back already, so it owes no wait.
    fn store_answered(&mut self, answer: Option<(Instant, usize)>) {
        match answer {
            Some((at, bytes)) => self.add_to_burst(at, Duration::ZERO, bytes),
            None => self.has_caught_up(),
        }
    }

    /// The fetch has got all there is, or waits for more.
    pub(super) const fn has_caught_up(&mut self) {
        self.burst = None;
        self.has_backed_off = false;
    }

    fn paused(&mut self, now: Instant, burst: &Burst) {
        let (busy, pause) = (burst.ended.since(burst.began), now.since(burst.ended));
        let had_backed_off = std::mem::take(&mut self.has_backed_off);
        // Without a pace, a burst ends with the beginning of its last turn.
        let turns = burst.answers - u32::from(self.limit.is_none());
        let Some(turn) = busy.checked_div(turns).filter(|turn| !turn.is_zero()) else { return };
        if !PAUSE.contains(&pause) || burst.bytes < BURST_BYTES_MIN {
            return;
        }
        self.has_backed_off = true;
        self.short_until = now + LIFETIME;
        let burst_rate = burst.bytes / f64::from(burst.answers) / turn.as_secs_f64();
        let cycle_rate = burst.bytes / (busy + pause).as_secs_f64();
        let (failed_rate, free_rate, turn) = match self.limit.take() {
            Some(limit) if cycle_rate < limit.free_rate => return self.left_alone_until = now + TRUCE,
            Some(limit) => (limit.rate(burst.ended).min(burst_rate / CUT), limit.free_rate, limit.turn),
            // A pause that takes less than a third of the time is not worth a pace.
            None if now < self.left_alone_until || pause < busy / 2 || pause < turn * PAUSE_TURNS_MIN => {
                return;
            }
            None if !had_backed_off => return,
            None => (burst_rate, cycle_rate, TURN_MIN.max(turn * 2)),
        };
        let first_rate = (failed_rate * cycle_rate).sqrt().min(failed_rate * CUT);
        self.limit = Some(Limit { since: now, first_rate, failed_rate, free_rate, turn });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MB: f64 = 1e6;
    const SECONDS: f64 = 120.0;

    /// A consumer with a long way to go. After each answer `pause` is given the time and the answer's bytes, and says for how
    /// long the consumer does not ask. Returns the MB that it reads in a second.
    fn reads(is_paced: bool, network: Network, mut pause: impl FnMut(f64, f64) -> f64) -> f64 {
        let (mut pace, mut time, mut total) = (FetchPace::default(), 0.0, 0.0);
        while time < SECONDS {
            let now = Instant::ZERO + Duration::from_secs_f64(time);
            let bytes = if is_paced { pace.asked(now, false).min(6 << 20) } else { 6 << 20 };
            let wait = pace.is_behind(now, bytes).filter(|_| is_paced).unwrap_or_default();
            let arrives = time + network.round_trip + bytes as f64 / network.rate;
            time = (arrives + pause(arrives, bytes as f64)).max(time + wait.as_secs_f64());
            total += bytes as f64;
        }
        total / time / MB
    }

    #[derive(Clone, Copy)]
    struct Network {
        round_trip: f64,
        rate: f64,
    }

    const NEAR: Network = Network { round_trip: 0.000_2, rate: 1500.0 * MB };
    const FAR: Network = Network { round_trip: 0.04, rate: 1500.0 * MB };

    /// librdkafka, whose application takes `rate` MB a second from a queue of `size` MB.
    fn queue(rate: f64, size: f64) -> impl FnMut(f64, f64) -> f64 {
        let (mut queued, mut before) = (0.0_f64, 0.0);
        move |time, bytes| {
            queued = (queued - (time - std::mem::replace(&mut before, time)) * rate).max(0.0) + bytes / MB;
            ((queued - size) / rate).max(0.0).ceil()
        }
    }

    #[test]
    fn a_consumer_whose_queue_overflows_gets_most_of_what_it_can_take() {
        for (rate, size) in [(150.0, 64.0), (400.0, 64.0), (800.0, 64.0), (40.0, 11.0), (100.0, 11.0)] {
            let (free, paced) = (reads(false, NEAR, queue(rate, size)), reads(true, NEAR, queue(rate, size)));
            assert!(
                free < 0.5 * rate && paced > 0.75 * rate,
                "it takes {rate}: {free} without a pace, {paced} with"
            );
        }
    }

    #[test]
    fn nobody_else_loses_by_a_pace() {
        let each = |size: f64, seconds: f64| {
            let mut gathered = 0.0;
            move |_, bytes: f64| {
                gathered += bytes / MB;
                if gathered < size {
                    return 0.0;
                }
                gathered = 0.0;
                seconds
            }
        };
        for network in [NEAR, FAR] {
            let kept =
                |name: &str, free: f64, paced: f64| assert!(paced > 0.95 * free, "{name}: {paced} of {free}");
            for rate in [5.0, 50.0, 100.0, 5000.0] {
                let [free, paced] = [false, true].map(|is_paced| reads(is_paced, network, queue(rate, 64.0)));
                kept(&format!("a queue that is emptied at {rate}"), free, paced);
            }
            for (size, seconds) in [(1.0, 0.5), (12.0, 0.3), (200.0, 1.0), (1000.0, 3.0), (5000.0, 0.5)] {
                let [free, paced] =
                    [false, true].map(|is_paced| reads(is_paced, network, each(size, seconds)));
                kept(&format!("{seconds} s of work for {size} MB"), free, paced);
            }
        }
    }

    /// Ten full answers in 100 ms, none of them held back. Returns when they end.
    fn burst(pace: &mut FetchPace, from: Instant) -> Instant {
        let at = |turn: u64| from + Duration::from_millis(10 * turn);
        for turn in 0..10 {
            assert_eq!((pace.asked(at(turn), false), pace.is_behind(at(turn), 6 << 20)), (usize::MAX, None));
        }
        at(10)
    }

    const BACK_OFF: Duration = Duration::from_secs(1);

    #[test]
    fn a_pause_at_the_end_of_the_log_sets_no_pace() {
        let mut pace = FetchPace::default();
        let end = burst(&mut pace, Instant::ZERO);
        let end = burst(&mut pace, end + BACK_OFF);
        pace.has_caught_up();
        assert_eq!(pace.asked(end + BACK_OFF, false), usize::MAX);
    }

    #[test]
    fn a_slow_store_sets_no_pace_and_hides_no_back_off() {
        let with_late_answer = |pace: &mut FetchPace, from, delay| {
            let asked = burst(pace, from);
            assert_eq!(pace.asked(asked, false), usize::MAX);
            pace.store_answered(Some((asked + delay, 6 << 20)));
            asked + delay
        };
        let (mut pace, mut at) = (FetchPace::default(), Instant::ZERO);
        for _ in 0..5 {
            at = with_late_answer(&mut pace, at, BACK_OFF);
        }
        let (mut pace, mut at) = (FetchPace::default(), Instant::ZERO);
        for _ in 0..2 {
            at = with_late_answer(&mut pace, at, TURN_MIN) + BACK_OFF;
        }
        assert!(pace.asked(at, false) < usize::MAX);
    }

    #[test]
    fn pauses_of_the_application_set_no_pace() {
        let (mut pace, mut at) = (FetchPace::default(), Instant::ZERO);
        for seconds in [1, 3, 3, 1, 2, 1, 0] {
            at = burst(&mut pace, at) + Duration::from_secs(seconds);
        }
    }

    #[test]
    fn two_back_offs_set_a_pace_that_ends_by_itself() {
        let mut pace = FetchPace::default();
        let end = burst(&mut pace, Instant::ZERO);
        let again = burst(&mut pace, end + BACK_OFF) + BACK_OFF;
        assert!(pace.asked(again, false) < 6 << 20);
        assert_eq!(pace.asked(again + LIFETIME + BACK_OFF, false), usize::MAX);
    }

    #[test]
    fn a_consumer_on_the_same_machine_gets_short_answers_for_a_minute_after_a_back_off() {
        let mut pace = FetchPace::default();
        assert_eq!(pace.asked(Instant::ZERO, true), usize::MAX);
        let again = burst(&mut pace, Instant::ZERO) + BACK_OFF;
        assert_eq!(pace.asked(again, true), NEAR_ANSWER_BYTES);
        assert_eq!(pace.asked(again + LIFETIME, true), usize::MAX);
    }

    #[test]
    fn a_consumer_of_several_leaders_on_the_same_machine_gets_its_share_of_a_rate_at_once() {
        let second_answer = |leaders, record_bytes| {
            let mut pace = FetchPace::default();
            pace.is_near_and_behind(Instant::ZERO, || Some(TopicShape { leaders, record_bytes }));
            pace.is_near_and_behind(Instant::ZERO, || panic!("the topic is looked at once"));
            pace.asked(Instant::ZERO, true)
        };
        assert_eq!(second_answer(1, 1000.0), usize::MAX);
        assert_eq!(second_answer(2, 1000.0), 2_500_000, "half of the records of 10 ms");
        assert!(second_answer(2, 100_000.0) > 50 << 20, "large records are not held back");
    }
}
