//! Runs a task of the registry on the worker for costly work, so that no schema holds up a producer.

use super::Miss;
use crate::runtime::turns::{Steps, Turns, Unfinished};
use highwater_net_tcp::contain;
use highwater_registry::{Code, Outcome, Problem, Task};
use std::panic::{AssertUnwindSafe, catch_unwind};
use tokio::sync::oneshot;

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
        // A task has its own copy of the state, so a parser that panics harms only this call.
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
            Ok(()) => Ok(self.outcome.expect("the last step has left it")),
            Err(Unfinished::Busy) => Err(Miss::Untried),
            Err(Unfinished::TooCostly(limit)) => {
                let message = format!(
                    "The request takes more than {} s. Ask for less, or use a level that is not transitive.",
                    limit.as_secs()
                );
                Ok(refusal(Code::TooLarge, message))
            }
        };
        // The caller may have given up.
        let _ = self.tell.send(outcome);
    }
}
