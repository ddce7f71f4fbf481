//! The single-threaded executor of a node's tasks. Dropping it aborts them all, as `kill -9` would.

use crate::Error;
use tokio::sync::oneshot;

pub(crate) use platform::{Host, Spawner};

/// Runs `work` on a host. Returns `None` if the host stops first.
pub(crate) async fn run_on<T: Send + 'static>(
    host: &Spawner,
    work: impl Future<Output = T> + Send + 'static,
) -> Option<T> {
    let (done, outcome) = oneshot::channel();
    host.spawn(async move { done.send(work.await).is_ok() });
    outcome.await.ok()
}

#[cfg(not(madsim))]
mod platform {
    use super::{Error, oneshot};
    use std::thread;
    pub(crate) use tokio::runtime::Handle as Spawner;

    /// A thread with a runtime.
    pub(crate) struct Host {
        pub(crate) spawner: Spawner,
        end: Option<(oneshot::Sender<()>, thread::JoinHandle<bool>)>,
    }

    impl Host {
        pub(crate) fn start(name: String) -> Result<Self, Error> {
            let failed = |error| Error(format!("the cluster cannot start a thread: {error}"));
            let runtime =
                tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(failed)?;
            let spawner = runtime.handle().clone();
            let (end, ended) = oneshot::channel();
            let thread = thread::Builder::new().name(name).spawn(move || runtime.block_on(ended).is_ok());
            Ok(Self { spawner, end: Some((end, thread.map_err(failed)?)) })
        }

        /// Runs `work` on this host, and blocks until it completes. The caller may be inside another runtime.
        pub(crate) fn block_on<T: Send + 'static>(
            &self,
            work: impl Future<Output = Result<T, Error>> + Send + 'static,
        ) -> Result<T, Error> {
            let (done, outcome) = std::sync::mpsc::channel();
            self.spawner.spawn(async move { done.send(work.await).is_ok() });
            outcome.recv().map_err(|_| Error::new("the cluster has panicked"))?
        }
    }

    impl Drop for Host {
        fn drop(&mut self) {
            let Some((end, thread)) = self.end.take() else { return };
            drop(end);
            // A thread prints its own panic.
            let _ = thread.join();
        }
    }
}

#[cfg(madsim)]
mod platform {
    use super::Error;
    use madsim::runtime::Handle;
    pub(crate) use madsim::runtime::NodeHandle as Spawner;

    /// A node of the simulator.
    pub(crate) struct Host {
        pub(crate) spawner: Spawner,
    }

    impl Host {
        pub(crate) fn start(name: String) -> Result<Self, Error> {
            Ok(Self { spawner: Handle::current().create_node().name(name).build() })
        }
    }

    impl Drop for Host {
        fn drop(&mut self) {
            if let Ok(simulator) = Handle::try_current() {
                simulator.kill(self.spawner.id());
            }
        }
    }
}
