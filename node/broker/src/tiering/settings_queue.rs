//! Keeps changes of settings in their order of arrival while some of them wait for a backup.

use parking_lot::Mutex;
use tokio::sync::watch;

/// A queue in which each change waits for its predecessor. Unlike with an asynchronous mutex, a change has its
/// position before its task first runs, and its backup can overlap those of earlier changes.
#[derive(Debug, Default)]
pub(crate) struct SettingsQueue {
    /// Closes when the newest ticket is dropped.
    tail: Mutex<Option<watch::Receiver<()>>>,
}

impl SettingsQueue {
    pub(crate) fn enqueue(&self) -> SettingsTicket {
        let (completion, tail) = watch::channel(());
        SettingsTicket { predecessor: self.tail.lock().replace(tail), _completion: completion }
    }
}

/// A position in a [`SettingsQueue`]. Dropping it admits the next change.
#[derive(Debug)]
pub(crate) struct SettingsTicket {
    predecessor: Option<watch::Receiver<()>>,
    _completion: watch::Sender<()>,
}

impl SettingsTicket {
    pub(crate) fn is_first(&self) -> bool {
        self.predecessor.as_ref().is_none_or(|predecessor| predecessor.has_changed().is_err())
    }

    /// Calls `submit` once all earlier changes have been submitted.
    pub(crate) async fn submit_in_order(mut self, submit: impl FnOnce()) {
        if let Some(predecessor) = &mut self.predecessor {
            // No value is ever sent, so this returns when the channel closes.
            let _ = predecessor.changed().await;
        }
        submit();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::pin::pin;
    use std::task::{Context, Waker};

    #[test]
    fn a_correction_waits_for_the_change_before_it() {
        let queue = SettingsQueue::default();
        let mut context = Context::from_waker(Waker::noop());
        let reduction = queue.enqueue();
        let correction = queue.enqueue();
        assert!(reduction.is_first() && !correction.is_first());

        let mut submission = pin!(correction.submit_in_order(|| ()));
        assert!(submission.as_mut().poll(&mut context).is_pending());
        drop(reduction);
        assert!(submission.poll(&mut context).is_ready());
        assert!(queue.enqueue().is_first());
    }
}
