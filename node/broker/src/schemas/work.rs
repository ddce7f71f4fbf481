//! Runs a schema registry task on the time-sliced pool for costly work, so that no schema can delay a producer.

use super::AttemptFailure;
use crate::runtime::time_slicing::{TaskAborted, TimeSlicedPool, TimeSlicedTask};
use highwater_net_tcp::contain_call;
use highwater_registry::{RegistryApiError, RegistryErrorCode, RegistryTask, RegistryTaskOutcome};
use std::panic::{AssertUnwindSafe, catch_unwind};
use tokio::sync::oneshot;

/// Adapts a `RegistryTask`, the computation for one schema registry request, to the worker pool that runs
/// costly work in time slices. Sends the outcome to the waiting request.
struct SlicedRegistryTask {
    task: RegistryTask,
    outcome: Option<RegistryTaskOutcome>,
    sender: oneshot::Sender<Result<RegistryTaskOutcome, AttemptFailure>>,
}

pub(super) async fn run(
    pool: &TimeSlicedPool,
    task: RegistryTask,
) -> Result<RegistryTaskOutcome, AttemptFailure> {
    let (sender, outcome) = oneshot::channel();
    pool.submit(SlicedRegistryTask { task, outcome: None, sender });
    outcome.await.unwrap_or(Err(AttemptFailure::NotApplied))
}

fn error_outcome(code: RegistryErrorCode, message: String) -> RegistryTaskOutcome {
    RegistryTaskOutcome::Response(RegistryApiError::new(code, message).into())
}

impl TimeSlicedTask for SlicedRegistryTask {
    fn step(&mut self) -> bool {
        // A task has its own copy of the state, so a panic in a parser affects only this call.
        let step = catch_unwind(AssertUnwindSafe(|| {
            contain_call("a call of the schema registry", || self.task.step())
        }));
        self.outcome = step.unwrap_or_else(|_| {
            Some(error_outcome(
                RegistryErrorCode::Internal,
                "The registry has a bug with this request. The node's log has more.".to_owned(),
            ))
        });
        self.outcome.is_none()
    }

    fn is_awaited(&self) -> bool {
        !self.sender.is_closed()
    }

    fn finish(self, result: Result<(), TaskAborted>) {
        let outcome = match result {
            Ok(()) => Ok(self.outcome.expect("the last step sets the outcome")),
            Err(TaskAborted::Busy) => Err(AttemptFailure::NotApplied),
            Err(TaskAborted::TimeLimitExceeded(limit)) => {
                let message = format!(
                    "The request takes more than {} s. Ask for less, or use a level that is not transitive.",
                    limit.as_secs()
                );
                Ok(error_outcome(RegistryErrorCode::TooLarge, message))
            }
        };
        // The caller may have stopped waiting.
        let _ = self.sender.send(outcome);
    }
}
