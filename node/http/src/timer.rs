//! hyper's timer, on the workspace's `tokio`. hyper-util's `TokioTimer` always uses the real tokio, whose timers do not
//! run in the simulator.

use hyper::rt::{Sleep, Timer};
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

#[derive(Clone, Copy, Debug)]
pub(crate) struct RuntimeTimer;

struct RuntimeSleep(Pin<Box<tokio::time::Sleep>>);

impl Timer for RuntimeTimer {
    fn sleep(&self, duration: Duration) -> Pin<Box<dyn Sleep>> {
        Box::pin(RuntimeSleep(Box::pin(tokio::time::sleep(duration))))
    }

    fn sleep_until(&self, deadline: Instant) -> Pin<Box<dyn Sleep>> {
        Box::pin(RuntimeSleep(Box::pin(tokio::time::sleep_until(runtime_instant(deadline)))))
    }

    /// hyper calls this for each request. The default implementation would allocate.
    fn reset(&self, sleep: &mut Pin<Box<dyn Sleep>>, deadline: Instant) {
        match sleep.as_mut().downcast_mut_pin::<RuntimeSleep>() {
            Some(mut sleep) => sleep.0.as_mut().reset(runtime_instant(deadline)),
            None => *sleep = self.sleep_until(deadline),
        }
    }
}

/// In the simulator, tokio's `Instant` is that of the standard library, and has no `from_std`.
fn runtime_instant(instant: impl Into<tokio::time::Instant>) -> tokio::time::Instant {
    instant.into()
}

impl Future for RuntimeSleep {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        self.0.as_mut().poll(cx)
    }
}

impl Sleep for RuntimeSleep {}
