//! Fetches that share a quota at the source.
//!
//! Kafka sends nothing if an answer would exceed the quota. So small fetches that use it up starve a large batch for as long as they go on.

use std::sync::Arc;
use tokio::sync::RwLock;

/// Clones share their turns.
#[derive(Clone, Debug, Default)]
pub struct Turns(Arc<RwLock<()>>);

impl Turns {
    /// Fetches beside the others. If that starves, it fetches once more while the others wait.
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
