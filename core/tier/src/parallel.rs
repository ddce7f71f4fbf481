//! Runs a bounded number of store requests concurrently, without depending on an async runtime.

use crate::store::StoreError;
use std::future::{Future, poll_fn};
use std::pin::Pin;
use std::task::Poll;

/// The concurrency limit for futures that may each hold an entire chunk or backup in memory.
pub(crate) const LARGE_OBJECTS: usize = 8;

/// The concurrency limit for futures that read only listings and manifests.
pub(crate) const SMALL_OBJECTS: usize = 32;

/// Runs `futures`, at most `running_max` at a time. Returns their results in input order, or the first error.
pub(crate) async fn try_join_all<T, F>(
    running_max: usize,
    futures: impl IntoIterator<Item = F>,
) -> Result<Vec<T>, StoreError>
where
    F: Future<Output = Result<T, StoreError>> + Unpin,
{
    assert!(running_max > 0, "a limit of zero would report success without running any future");
    let mut waiting = futures.into_iter().enumerate();
    let mut running: Vec<(usize, F)> = Vec::new();
    let mut results: Vec<(usize, T)> = Vec::new();
    poll_fn(|context| {
        let mut index = 0;
        loop {
            running.extend(waiting.by_ref().take(running_max - running.len()));
            let Some((_, future)) = running.get_mut(index) else {
                return if running.is_empty() { Poll::Ready(Ok(())) } else { Poll::Pending };
            };
            match Pin::new(future).poll(context) {
                Poll::Ready(Ok(result)) => results.push((running.remove(index).0, result)),
                Poll::Ready(Err(error)) => return Poll::Ready(Err(error)),
                Poll::Pending => index += 1,
            }
        }
    })
    .await?;
    results.sort_by_key(|(number, _)| *number);
    Ok(results.into_iter().map(|(_, result)| result).collect())
}
