//! The trait that most state machines implement: a machine handles a closed enum of inputs and emits effects.
//! ARCHITECTURE.md describes the other shapes of machines.

use crate::time::{Instant, Now};

/// A sans-I/O state machine, driven by a shell that owns the clock, disk and network.
///
/// The shell must:
///
/// - pass inputs to [`Machine::handle`];
/// - execute the effects: the storage effects of one machine in the order emitted, and other effects in any
///   order;
/// - call [`Machine::handle_timeout`] when [`Machine::next_timeout`] is due.
pub trait Machine {
    /// The events that the state machine handles. The enum is closed: every event that affects the machine is a
    /// variant.
    type Input;
    /// The actions, such as appends and sends, that the state machine requests from its caller, which performs
    /// all I/O.
    type Effect;

    /// Handles one input, and pushes the resulting effects to `out`.
    fn handle(&mut self, now: Now, input: Self::Input, out: &mut Outbox<Self::Effect>);

    /// Performs the time-driven work that is due at `now`, and pushes the resulting effects to `out`. Call it
    /// at the deadline from [`Machine::next_timeout`]; early and late calls are harmless.
    fn handle_timeout(&mut self, now: Now, out: &mut Outbox<Self::Effect>);

    /// Returns when the caller must next call [`Machine::handle_timeout`], or `None` if the state machine only
    /// waits for inputs.
    fn next_timeout(&self) -> Option<Instant>;

    /// Panics if the machine's state violates an invariant. Cheap enough for the simulator to call after every
    /// step.
    fn assert_invariants(&self);
}

/// The buffer to which a state machine writes its effects: the I/O actions that its caller must execute. The
/// caller owns and reuses the buffer, so that handling an input does not allocate.
#[derive(Debug)]
pub struct Outbox<E> {
    effects: Vec<E>,
}

impl<E> Default for Outbox<E> {
    fn default() -> Self {
        Self { effects: Vec::new() }
    }
}

impl<E> Outbox<E> {
    /// Creates an empty outbox.
    pub fn new() -> Self {
        Self::default()
    }

    /// Appends an effect to the outbox.
    pub fn push(&mut self, effect: E) {
        self.effects.push(effect);
    }

    /// Removes all effects in the order emitted, and retains the allocated capacity.
    pub fn drain(&mut self) -> std::vec::Drain<'_, E> {
        self.effects.drain(..)
    }

    /// Returns the pending effects, in the order emitted.
    pub fn as_slice(&self) -> &[E] {
        &self.effects
    }

    /// Whether the outbox contains no effects.
    pub fn is_empty(&self) -> bool {
        self.effects.is_empty()
    }
}
