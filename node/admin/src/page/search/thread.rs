//! The thread that runs all searches of a node. Searches therefore use at most one core, and block neither the admin
//! port nor the broker.

use highwater_net_tcp::contain_task;
use parking_lot::Mutex;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Semaphore, mpsc};
use tokio::time::timeout;

const SEARCHES_MAX: usize = 4;
/// How long to wait for a permit. A cancelled search needs a moment to release its own.
const PERMIT_TIMEOUT: Duration = Duration::from_secs(1);

pub(super) type Job = Pin<Box<dyn Future<Output = ()> + Send>>;

#[derive(Debug, thiserror::Error)]
pub(super) enum StartError {
    #[error(
        "this node already runs {SEARCHES_MAX} searches or exports: stop one, try again later, or use `highwater consume`"
    )]
    Busy,
    #[error("the thread for searches cannot be started: {0}")]
    NoThread(#[from] io::Error),
    #[error("the thread for searches has ended; the node's log says why")]
    Ended,
}

/// The thread begins with the first search, and ends when this is dropped.
pub(super) struct SearchThread {
    permits: Arc<Semaphore>,
    jobs: Mutex<Option<mpsc::UnboundedSender<Job>>>,
}

impl SearchThread {
    pub(super) fn new() -> Self {
        Self { permits: Arc::new(Semaphore::new(SEARCHES_MAX)), jobs: Mutex::new(None) }
    }

    pub(super) async fn start(&self, job: Job) -> Result<(), StartError> {
        let Ok(Ok(permit)) = timeout(PERMIT_TIMEOUT, self.permits.clone().acquire_owned()).await else {
            return Err(StartError::Busy);
        };
        let mut known = self.jobs.lock();
        let jobs = match known.take() {
            Some(jobs) => jobs,
            None => spawn()?,
        };
        let sent = known.insert(jobs).send(Box::pin(async move {
            job.await;
            drop(permit);
        }));
        sent.map_err(|_| StartError::Ended)
    }
}

fn spawn() -> io::Result<mpsc::UnboundedSender<Job>> {
    let (jobs, mut queue) = mpsc::unbounded_channel::<Job>();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let serving = async move {
        while let Some(job) = queue.recv().await {
            tokio::spawn(contain_task("a search of the web UI", job));
        }
    };
    std::thread::Builder::new().name("hw-search".to_owned()).spawn(move || runtime.block_on(serving))?;
    Ok(jobs)
}
