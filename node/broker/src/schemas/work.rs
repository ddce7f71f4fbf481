//! Runs a schema registry task on the time-sliced pool for costly work, so that no schema can delay a producer.

use super::Miss;
use crate::runtime::turns::{Steps, Turns, Unfinished};
use highwater_net_tcp::contain;
use highwater_registry::{Code, Outcome, Problem, Task};
use std::panic::{AssertUnwindSafe, catch_unwind};
use tokio::sync::oneshot;

/// Adapts a registry task to the time-sliced pool, and sends its outcome to the waiting call.
struct Work {
    task: Task,
    outcome: Option<Outcome>,
    tell: oneshot::Sender<Result<Outcome, Miss>>,
}

pub(super) async fn run(turns: &Turns, task: Task) -> Result<Outcome, Miss> {
    let (tell, outcome) = oneshot::channel();
    turns.submit(Work { task, outcome: None, tell });
    outcome.await.unwrap_or(Err(Miss::Untried))
}

fn refusal(code: Code, message: String) -> Outcome {
    Outcome::Response(Problem::new(code, message).into())
}

impl Steps for Work {
    fn step(&mut self) -> bool {
        // A task has its own copy of the state, so a panic in a parser affects only this call.
        let step =
            catch_unwind(AssertUnwindSafe(|| contain("a call of the schema registry", || self.task.step())));
        self.outcome = step.unwrap_or_else(|_| {
            Some(refusal(
                Code::Internal,
                "The registry has a bug with this request. The node's log has more.".to_owned(),
            ))
        });
        self.outcome.is_none()
    }

    fn is_awaited(&self) -> bool {
        !self.tell.is_closed()
    }

    fn finish(self, end: Result<(), Unfinished>) {
        let outcome = match end {
            Ok(()) => Ok(self.outcome.expect("the last step sets the outcome")),
            Err(Unfinished::Busy) => Err(Miss::Untried),
            Err(Unfinished::TooCostly(limit)) => {
                let message = format!(
                    "The request takes more than {} s. Ask for less, or use a level that is not transitive.",
                    limit.as_secs()
                );
                Ok(refusal(Code::TooLarge, message))
            }
        };
        // The caller may have stopped waiting.
        let _ = self.tell.send(outcome);
    }
}
