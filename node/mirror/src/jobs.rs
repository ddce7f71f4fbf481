//! Work for commands that may take longer than a request can wait, because it reads a slow source.
//!
//! A command waits for its job only for a moment. It is then refused with [`STILL_READING`] and sent again, and finds the same job.

use crate::Task;
use bytes::Bytes;
use highwater_core::sorted::SortedMap;
use highwater_core::sync::Mutex;
use highwater_mirror::message::{Refusal, STILL_READING};
use std::any::Any;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout};

/// Whoever waits hears of it after this time.
const WAIT_MAX: Duration = Duration::from_millis(1500);
/// A job for which nobody has asked for so long has lost its command.
const ABANDONED_AFTER: Duration = Duration::from_secs(5);
const JOBS_MAX: usize = 16;

/// Which of the places for jobs a command may take.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Place {
    Any,
    /// Only one of the first half. Those who may only look must not keep the operator out.
    Spare,
}

type Outcome = Result<Box<dyn Any + Send>, Refusal>;

struct Job {
    _task: Task,
    /// One command at a time waits for it, and only that one gets it.
    outcome: Arc<tokio::sync::Mutex<Option<oneshot::Receiver<Outcome>>>>,
    asked_at: Instant,
}

#[derive(Default)]
pub(crate) struct Jobs(Mutex<SortedMap<Bytes, Job>>);

impl Jobs {
    /// Waits for the job with this key. If there is none, `work` becomes that job.
    pub(crate) async fn join<T: Send + 'static>(
        &self,
        key: Bytes,
        place: Place,
        work: impl Future<Output = Result<T, Refusal>> + Send + 'static,
    ) -> Result<T, Refusal> {
        let work = Box::pin(async move { Ok(Box::new(work.await?) as Box<dyn Any + Send>) });
        let done = self.join_any(key, place, work).await?;
        done.downcast().map(|done| *done).map_err(|_| Refusal::for_now("Another command is under way."))
    }

    async fn join_any(
        &self,
        key: Bytes,
        place: Place,
        work: std::pin::Pin<Box<dyn Future<Output = Outcome> + Send>>,
    ) -> Outcome {
        let outcome = {
            let mut jobs = self.0.lock();
            jobs.retain(|_, job| job.asked_at.elapsed() < ABANDONED_AFTER);
            let places = if place == Place::Spare { JOBS_MAX / 2 } else { JOBS_MAX };
            if !jobs.contains_key(&key) && jobs.len() >= places {
                return Err(Refusal::for_now("The controller is busy with other commands about mirrors."));
            }
            let job = jobs.entry(key.clone()).or_insert_with(|| {
                let (tell, told) = oneshot::channel();
                let task = Task(tokio::spawn(async move { drop(tell.send(work.await)) }));
                Job { _task: task, outcome: Arc::new(Some(told).into()), asked_at: Instant::now() }
            });
            job.asked_at = Instant::now();
            job.outcome.clone()
        };
        let waiting = async {
            let mut receiver = outcome.lock().await;
            let done = receiver.as_mut()?.await.ok();
            *receiver = None;
            self.0.lock().retain(|_, job| !Arc::ptr_eq(&job.outcome, &outcome));
            done
        };
        let still_reading =
            || Err(Refusal { code: STILL_READING, message: "the source is being read".to_owned() });
        timeout(WAIT_MAX, waiting).await.ok().flatten().unwrap_or_else(still_reading)
    }

    /// Ends all jobs.
    pub(crate) fn clear(&self) {
        let jobs = std::mem::take(&mut *self.0.lock());
        drop(jobs);
    }
}
