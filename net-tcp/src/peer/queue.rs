//! The send queue of one peer connection, bounded by frame count and bytes. Any task may enqueue frames, and
//! the connection's task dequeues them.

use super::QueueLimits;
use super::link::LinkCloseReason;
use highwater_core::transport::{Frame, PayloadPart, SendError};
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::future::poll_fn;
use std::task::{Poll, Waker};

/// A frame that is queued for sending to a peer. `parts` contains further payload, as buffers or file ranges,
/// which is sent after the frame's own payload.
#[derive(Debug)]
pub(super) struct OutgoingFrame {
    pub(super) frame: Frame,
    pub(super) parts: Vec<PayloadPart>,
}

impl OutgoingFrame {
    pub(super) fn wire_bytes(&self) -> u64 {
        self.frame.wire_bytes_with(&self.parts)
    }
}

impl From<Frame> for OutgoingFrame {
    fn from(frame: Frame) -> Self {
        Self { frame, parts: Vec::new() }
    }
}

/// The send queue of one peer connection, bounded by frame count and bytes.
#[derive(Debug)]
pub(super) struct SendQueue {
    limits: QueueLimits,
    state: Mutex<SendQueueState>,
}

#[derive(Debug, Default)]
struct SendQueueState {
    frames: VecDeque<OutgoingFrame>,
    bytes: u64,
    close_reason: Option<LinkCloseReason>,
    waker: Option<Waker>,
}

impl SendQueue {
    pub(super) fn new(limits: QueueLimits) -> Self {
        Self { limits, state: Mutex::default() }
    }

    /// Enqueues a frame. Fails if the queue is closed or full. An empty queue accepts a frame of any size.
    pub(super) fn push(&self, frame: OutgoingFrame) -> Result<(), SendError> {
        let waker = {
            let mut state = self.state.lock();
            if state.close_reason.is_some() {
                return Err(SendError::NotConnected);
            }
            let bytes = frame.wire_bytes();
            let is_full = state.frames.len() >= self.limits.frames_max
                || state.bytes.saturating_add(bytes) > self.limits.bytes_max;
            if is_full && !state.frames.is_empty() {
                return Err(SendError::QueueFull);
            }
            state.bytes += bytes;
            state.frames.push_back(frame);
            state.waker.take()
        };
        if let Some(waker) = waker {
            waker.wake();
        }
        Ok(())
    }

    /// Moves frames to `into` until their total size reaches `bytes_max`, which the last frame may exceed.
    /// Returns the close reason if the queue is closed.
    pub(super) fn take(&self, bytes_max: u64, into: &mut Vec<OutgoingFrame>) -> Option<LinkCloseReason> {
        let mut state = self.state.lock();
        let mut taken = 0;
        while taken < bytes_max
            && let Some(frame) = state.frames.pop_front()
        {
            taken += frame.wire_bytes();
            into.push(frame);
        }
        state.bytes -= taken;
        state.close_reason.clone()
    }

    /// Registers `waker` to be woken by the next `push` or `close`. Returns false instead if the queue is
    /// closed, or if `wants_frames` is true and frames are queued. A connection whose write buffer is full
    /// passes false for `wants_frames`.
    pub(super) fn park(&self, waker: &Waker, wants_frames: bool) -> bool {
        let mut state = self.state.lock();
        if state.close_reason.is_some() || (wants_frames && !state.frames.is_empty()) {
            return false;
        }
        match &mut state.waker {
            Some(registered) if registered.will_wake(waker) => {}
            slot => *slot = Some(waker.clone()),
        }
        true
    }

    /// Closes the queue, so that it rejects new frames and its connection ends with `close_reason`. If the
    /// queue is already closed, the first reason is kept.
    pub(super) fn close(&self, close_reason: LinkCloseReason) {
        let waker = {
            let mut state = self.state.lock();
            state.close_reason.get_or_insert(close_reason);
            state.waker.take()
        };
        if let Some(waker) = waker {
            waker.wake();
        }
    }

    /// Discards all queued frames, and returns their number.
    pub(super) fn clear(&self) -> usize {
        let frames = {
            let mut state = self.state.lock();
            state.bytes = 0;
            std::mem::take(&mut state.frames)
        };
        frames.len()
    }

    /// Waits for frames and moves all of them to `into`. Returns false once the queue is closed.
    pub(super) async fn wait(&self, into: &mut Vec<OutgoingFrame>) -> bool {
        poll_fn(|cx| {
            loop {
                if self.take(u64::MAX, into).is_some() {
                    return Poll::Ready(false);
                }
                if !into.is_empty() {
                    return Poll::Ready(true);
                }
                if self.park(cx.waker(), true) {
                    return Poll::Pending;
                }
            }
        })
        .await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use highwater_core::transport::FrameKind;

    fn frame(bytes: usize) -> OutgoingFrame {
        Frame::new(FrameKind::Quorum, 0, vec![0; bytes]).into()
    }

    #[test]
    fn queue_enforces_frame_and_byte_limits_except_when_empty() {
        let queue = SendQueue::new(QueueLimits { frames_max: 3, bytes_max: 1000 });
        assert_eq!(queue.push(frame(5000)), Ok(()), "an empty queue accepts an oversized frame");
        assert_eq!(queue.push(frame(1)), Err(SendError::QueueFull));
        let mut taken = Vec::new();
        assert_eq!(queue.take(1, &mut taken), None);
        assert_eq!(taken.len(), 1, "at least one frame is dequeued");
        for _ in 0..3 {
            assert_eq!(queue.push(frame(100)), Ok(()));
        }
        assert_eq!(queue.push(frame(1)), Err(SendError::QueueFull), "the fourth frame");
        assert_eq!(queue.clear(), 3);
        assert_eq!(queue.push(frame(900)), Ok(()), "clearing frees the byte capacity");
        assert_eq!(queue.push(frame(900)), Err(SendError::QueueFull));
    }

    #[test]
    fn frames_are_dequeued_in_order_up_to_a_byte_limit() {
        let queue = SendQueue::new(QueueLimits { frames_max: 10, bytes_max: 1 << 20 });
        for bytes in [100, 200, 300] {
            queue.push(frame(bytes)).expect("the queue has capacity");
        }
        let mut taken = Vec::new();
        queue.take(150, &mut taken);
        let lengths: Vec<_> = taken.iter().map(|taken| taken.frame.header.len()).collect();
        assert_eq!(lengths, [100, 200]);
    }

    #[test]
    fn first_close_reason_wins() {
        let queue = SendQueue::new(QueueLimits { frames_max: 10, bytes_max: 100 });
        queue.close(LinkCloseReason::Superseded);
        queue.close(LinkCloseReason::Stopped);
        assert_eq!(queue.take(1, &mut Vec::new()), Some(LinkCloseReason::Superseded));
        assert_eq!(queue.push(frame(1)), Err(SendError::NotConnected));
        assert!(!queue.park(Waker::noop(), false), "a closed queue does not let the task park");
    }
}
