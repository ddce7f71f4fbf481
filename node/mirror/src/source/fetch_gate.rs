//! Prevents starvation among fetches that share a quota at a mirror's source cluster.
//!
//! Kafka returns no records if a response would exceed the quota. So small fetches that use up the quota can
//! starve the fetch of a large batch indefinitely.

use std::sync::Arc;
use tokio::sync::RwLock;

/// A lock that prevents starvation among concurrent fetches from a mirror's source cluster. A fetch that
/// returns no records because of the source's quota is retried once, while the other fetches wait. Clones share
/// the lock.
#[derive(Clone, Debug, Default)]
pub struct FetchGate(Arc<RwLock<()>>);

impl FetchGate {
    /// Runs `fetch` concurrently with other fetches. If `has_starved` reports that the source's quota left the
    /// result without records, runs `fetch` once more while all other fetches wait, and returns that second
    /// result.
    pub async fn run<T, F: Future<Output = T>>(
        &self,
        fetch: impl Fn() -> F,
        has_starved: impl Fn(&T) -> bool,
    ) -> T {
        let shared_guard = self.0.read().await;
        let result = fetch().await;
        drop(shared_guard);
        if !has_starved(&result) {
            return result;
        }
        let _exclusive_guard = self.0.write().await;
        fetch().await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;

    #[test]
    fn only_a_starved_fetch_blocks_other_fetches() {
        let gate = FetchGate::default();
        let is_exclusive = || async { gate.run(|| async {}, |()| false).now_or_never().is_none() };
        for has_starved in [false, true] {
            assert_eq!(gate.run(is_exclusive, |_| has_starved).now_or_never(), Some(has_starved));
        }
    }
}
