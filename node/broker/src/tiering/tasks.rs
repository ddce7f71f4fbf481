//! The tasks that work with the object store, so that a node can end them before it gives up its data directory.

use highwater_core::sync::Mutex;
use tokio::task::JoinHandle;

/// Tasks that have not ended yet.
#[derive(Debug, Default)]
pub(crate) struct StoreTasks(Mutex<Vec<JoinHandle<()>>>);

impl StoreTasks {
    pub(crate) fn add(&self, new: impl IntoIterator<Item = JoinHandle<()>>) {
        let mut tasks = self.0.lock();
        // Only before the list would grow, so that adding stays cheap when many partitions work.
        if tasks.len() == tasks.capacity() {
            tasks.retain(|task| !task.is_finished());
            let left = tasks.len();
            tasks.reserve(left);
        }
        tasks.extend(new);
    }

    /// Aborts all tasks. Each keeps what it holds until its runtime gets to it.
    pub(crate) fn abort(&self) -> Vec<JoinHandle<()>> {
        let tasks = std::mem::take(&mut *self.0.lock());
        tasks.iter().for_each(JoinHandle::abort);
        tasks
    }

    /// Aborts all tasks, also those that they begin meanwhile, and waits until they are gone.
    pub(crate) async fn end(&self) {
        loop {
            let tasks = self.abort();
            if tasks.is_empty() {
                return;
            }
            for task in tasks {
                // It was aborted, or has ended.
                let _ = task.await;
            }
        }
    }
}
