//! Generates the faults of a seed in [`Options`](crate::Options) or in a replay file, while the cluster runs. Each
//! request type has its own random sequence for each topic or group, so the order in which clients appear does not
//! matter.
//!
//! Replay files depend on these draws, so they must not change. `highwater test --seeds` draws in [`crate::sweep`].

use super::Effect::{Delay, Duplicate, KillNode, LoseAnswer, LoseRequest, Rebalance, Refuse, TimeOut};
use super::{Effect, Request, Trouble};
use highwater_core::batch::crc32c;
use highwater_core::random::{SplitMix64, mix};

/// Longer than the time-outs that services tend to set themselves, and shorter than those of client libraries.
const LONG: Option<u32> = Some(3000);
/// Long enough to hit the requests that are already in flight, as a real refusal would.
const SHORT: Option<u32> = Some(100);

/// The candidate effects with their durations. An entry that is listed twice is twice as likely.
pub(crate) const fn choices(request: Request) -> &'static [(Effect, Option<u32>)] {
    match request {
        Request::Produce => &[
            (LoseAnswer, None),
            (LoseRequest, None),
            (TimeOut, None),
            (Duplicate, None),
            (Refuse, SHORT),
            (Refuse, LONG),
            (Refuse, LONG),
            (Delay, LONG),
            (Delay, LONG),
            (KillNode, None),
        ],
        Request::OffsetCommit | Request::TxnOffsetCommit => &[
            (LoseAnswer, None),
            (LoseRequest, None),
            (Refuse, None),
            (Rebalance, None),
            (Rebalance, None),
            (Rebalance, None),
            (Delay, LONG),
            (KillNode, None),
        ],
        Request::EndTxn | Request::ShareAcknowledge => {
            &[(LoseAnswer, None), (LoseRequest, None), (Refuse, None), (Delay, LONG), (KillNode, None)]
        }
        Request::Fetch | Request::ShareFetch => &[(LoseAnswer, None), (Delay, None), (KillNode, None)],
        Request::OffsetFetch | Request::SyncGroup | Request::InitProducerId => {
            &[(LoseAnswer, None), (Refuse, None)]
        }
        Request::JoinGroup => &[(Refuse, None), (Delay, None)],
        // Heartbeats depend on timing, and a lost LeaveGroup only makes the next test wait for a session timeout.
        Request::Heartbeat | Request::LeaveGroup => &[],
    }
}

/// Generates faults for the requests that `template` selects.
pub(super) fn draw(seed: u64, template: &Trouble) -> Vec<Trouble> {
    let name = template.group.as_deref().or(template.topic.as_deref()).unwrap_or_default();
    let subject = crc32c(format!("{:?} {name}", template.request).as_bytes());
    let mut random = SplitMix64::new(mix(seed) ^ u64::from(subject));
    let mut below = |bound: usize| (random.next_u64() % bound as u64) as usize;
    let choices = choices(template.request);
    let count = below(choices.len().clamp(1, 3));
    let mut one = || {
        let (effect, ms) = choices[below(choices.len())];
        // Most tests are short, so early requests are more likely.
        let among = 2 << below(5);
        Trouble { effect, ms, nth: 1 + below(among) as u32, ..template.clone() }
    };
    (0..count).map(|_| one()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Release 547a25a generated this fault for its sample with this seed.
    #[test]
    fn a_seed_of_a_replay_file_draws_what_it_drew() {
        let template = Trouble { topic: Some("shipments".into()), ..Trouble::new(Request::Produce, Refuse) };
        assert!(draw(11, &template).contains(&Trouble { nth: 4, ms: LONG, ..template }));
    }
}
