//! Prevents starvation among fetches that share a quota at a mirror's source cluster.
//!
//! Kafka returns no records if a response would exceed the quota. So small fetches that use up the quota can
//! starve the fetch of a large batch indefinitely.

use std::sync::Arc;
use tokio::sync::RwLock;

/// A gate that lets fetches run concurrently, but gives a starved fetch exclusive use of the source's quota.
/// Clones share the gate.
#[derive(Clone, Debug, Default)]
pub struct Turns(Arc<RwLock<()>>);

impl Turns {
    /// Runs `fetch` concurrently with other fetches. If `has_starved` is true for the result, runs `fetch` once
    /// more while all other fetches wait.
    pub async fn take<T, F: Future<Output = T>>(
        &self,
        fetch: impl Fn() -> F,
        has_starved: impl Fn(&T) -> bool,
    ) -> T {
        let shared = self.0.read().await;
        let outcome = fetch().await;
        drop(shared);
        if !has_starved(&outcome) {
            return outcome;
        }
        let _alone = self.0.write().await;
        fetch().await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;

    #[test]
    fn only_a_starved_fetch_keeps_the_others_waiting() {
        let turns = Turns::default();
        let is_alone = || async { turns.take(|| async {}, |()| false).now_or_never().is_none() };
        for has_starved in [false, true] {
            assert_eq!(turns.take(is_alone, |_| has_starved).now_or_never(), Some(has_starved));
        }
    }
}
