//! Marks work whose panic affects only that work: a task that serves one client, which then loses its
//! connection, or a call that has a fallback. The panic hook checks this mark before it terminates the process.

use std::future::Future;

tokio::task_local! {
    static CONTAINED: &'static str;
}

/// Wraps a task that serves a single client, so that a panic in it does not terminate the process. `label`
/// identifies the task in the log.
pub fn contain_task<F: Future>(label: &'static str, task: F) -> impl Future<Output = F::Output> {
    CONTAINED.scope(label, task)
}

/// Runs `call` so that a panic in it does not terminate the process. The caller must catch the panic. `label`
/// identifies the call in the log.
pub fn contain_call<R>(label: &'static str, call: impl FnOnce() -> R) -> R {
    CONTAINED.sync_scope(label, call)
}

/// Returns the label of the enclosing `contain_task` or `contain_call`, which mark work whose panic must not
/// terminate the process. Returns `None` if the current thread is not running such work.
pub fn current_containment() -> Option<&'static str> {
    CONTAINED.try_with(|label| *label).ok()
}
