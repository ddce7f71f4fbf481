//! Background jobs for mirror commands that read the source, which may take longer than a request can wait.
//!
//! A command waits only briefly for its job, and is then rejected with [`STILL_READING`]. The client sends the
//! command again, and the retry joins the same job.

use crate::AbortOnDrop;
use bytes::Bytes;
use highwater_core::sorted::SortedMap;
use highwater_mirror::message::{MirrorRejection, STILL_READING};
use parking_lot::Mutex;
use std::any::Any;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout};

/// How long a mirror command waits for its background job before it is rejected with `STILL_READING`, which
/// makes the client retry.
const WAIT_TIMEOUT: Duration = Duration::from_millis(1500);
/// The time without a request after which a mirror command's background job counts as abandoned by its client.
/// The next request for any job cancels the abandoned ones.
const ABANDONED_AFTER: Duration = Duration::from_secs(5);
const JOBS_MAX: usize = 16;

/// The priority of a mirror command's background job, which determines how many of the `JOBS_MAX` job slots it
/// may use.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum JobPriority {
    Normal,
    /// A mirror command's background job starts only while fewer than `JOBS_MAX / 2` jobs exist, so that users
    /// with read-only access cannot lock the operator out.
    Low,
}

type JobResult = Result<Box<dyn Any + Send>, MirrorRejection>;

struct CommandJob {
    _task: AbortOnDrop,
    /// Receives the result of a mirror command's background job. Only one request at a time waits on the
    /// receiver, and the request that obtains the result sets this to `None`.
    outcome: Arc<tokio::sync::Mutex<Option<oneshot::Receiver<JobResult>>>>,
    last_joined_at: Instant,
}

/// The running background jobs of mirror commands, by the key that identifies a command across its retries.
#[derive(Default)]
pub(crate) struct CommandJobs(Mutex<SortedMap<Bytes, CommandJob>>);

impl CommandJobs {
    /// Waits for the result of the background job with this key, and first starts `work` as that job if none
    /// exists. Fails with `STILL_READING` if the job does not finish within `WAIT_TIMEOUT`; the job then
    /// continues. Fails retriably if too many jobs exist to start one of this `priority`.
    pub(crate) async fn join<T: Send + 'static>(
        &self,
        key: Bytes,
        priority: JobPriority,
        work: impl Future<Output = Result<T, MirrorRejection>> + Send + 'static,
    ) -> Result<T, MirrorRejection> {
        let work = Box::pin(async move { Ok(Box::new(work.await?) as Box<dyn Any + Send>) });
        let result = self.join_any(key, priority, work).await?;
        result
            .downcast()
            .map(|result| *result)
            .map_err(|_| MirrorRejection::retriable("Another command is under way."))
    }

    async fn join_any(
        &self,
        key: Bytes,
        priority: JobPriority,
        work: std::pin::Pin<Box<dyn Future<Output = JobResult> + Send>>,
    ) -> JobResult {
        let outcome = {
            let mut jobs = self.0.lock();
            jobs.retain(|_, job| job.last_joined_at.elapsed() < ABANDONED_AFTER);
            let limit = if priority == JobPriority::Low { JOBS_MAX / 2 } else { JOBS_MAX };
            if !jobs.contains_key(&key) && jobs.len() >= limit {
                return Err(MirrorRejection::retriable(
                    "The controller is busy with other commands about mirrors.",
                ));
            }
            let job = jobs.entry(key.clone()).or_insert_with(|| {
                let (result_sender, result_receiver) = oneshot::channel();
                let task = AbortOnDrop(tokio::spawn(async move { drop(result_sender.send(work.await)) }));
                CommandJob {
                    _task: task,
                    outcome: Arc::new(Some(result_receiver).into()),
                    last_joined_at: Instant::now(),
                }
            });
            job.last_joined_at = Instant::now();
            job.outcome.clone()
        };
        let waiting = async {
            let mut receiver = outcome.lock().await;
            let result = receiver.as_mut()?.await.ok();
            *receiver = None;
            self.0.lock().retain(|_, job| !Arc::ptr_eq(&job.outcome, &outcome));
            result
        };
        let still_reading =
            || Err(MirrorRejection { code: STILL_READING, message: "the source is being read".to_owned() });
        timeout(WAIT_TIMEOUT, waiting).await.ok().flatten().unwrap_or_else(still_reading)
    }

    /// Cancels the background jobs of all mirror commands.
    pub(crate) fn clear(&self) {
        let jobs = std::mem::take(&mut *self.0.lock());
        drop(jobs);
    }
}
