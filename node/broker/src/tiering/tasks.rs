//! Tracks the tasks that use the object store, so that a node can stop them before it releases its data
//! directory.

use parking_lot::Mutex;
use tokio::task::JoinHandle;

/// The join handles of a node's tasks that use the object store.
#[derive(Debug, Default)]
pub(crate) struct StoreTasks(Mutex<Vec<JoinHandle<()>>>);

impl StoreTasks {
    pub(crate) fn add(&self, new: impl IntoIterator<Item = JoinHandle<()>>) {
        let mut tasks = self.0.lock();
        // Prune only when the vector would have to grow, so that adding stays cheap when many partitions are
        // active.
        if tasks.len() == tasks.capacity() {
            tasks.retain(|task| !task.is_finished());
            let running = tasks.len();
            tasks.reserve(running);
        }
        tasks.extend(new);
    }

    /// Aborts all tasks and returns their handles. Each task holds its resources until its runtime drops it.
    pub(crate) fn abort(&self) -> Vec<JoinHandle<()>> {
        let tasks = std::mem::take(&mut *self.0.lock());
        tasks.iter().for_each(JoinHandle::abort);
        tasks
    }

    /// Aborts all tasks, including those that they spawn in the meantime, and waits until all have ended.
    pub(crate) async fn shut_down(&self) {
        loop {
            let tasks = self.abort();
            if tasks.is_empty() {
                return;
            }
            for task in tasks {
                // The result is irrelevant: the task was aborted or had finished.
                let _ = task.await;
            }
        }
    }
}
