//! Copies the nodes' log messages, such as elections, truncations and storage failures, into the run's trace, and
//! passes their audit lines to the oracles.

use crate::whole::run::WorldSlot;
use highwater_broker::audit;
use std::fmt::{Debug, Write};
use tracing::field::{Field, Visit};
use tracing::span::{Attributes, Id, Record};
use tracing::{Event, Level, Metadata, Subscriber, subscriber};

/// Copies the nodes' log messages of level INFO and above into the trace of the run in `world_slot`, until the
/// returned value is dropped. Captures only messages logged on the current thread.
pub(crate) fn capture_node_logs(world_slot: &WorldSlot) -> subscriber::DefaultGuard {
    subscriber::set_default(NodeLogSubscriber { world_slot: world_slot.clone() })
}

struct NodeLogSubscriber {
    world_slot: WorldSlot,
}

impl Subscriber for NodeLogSubscriber {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        let is_node_log = metadata.is_event() && metadata.target().starts_with("highwater");
        *metadata.level() <= Level::INFO && (is_node_log || metadata.target() == audit::TARGET)
    }

    fn event(&self, event: &Event<'_>) {
        let world = self.world_slot.lock().clone();
        let Some(world) = world else { return };
        if event.metadata().target() == audit::TARGET {
            return world.audit_log.lock().record(event);
        }
        let mut line = LogLine::default();
        event.record(&mut line);
        // The brokers' madsim nodes are created first, in order of id. Higher numbers belong to clients.
        let node: u64 = madsim::plugin::node().to_string().parse().unwrap_or_default();
        if node <= world.hosts.len() as u64 {
            let level = *event.metadata().level();
            let is_key_event = level <= Level::WARN || line.message.contains("elected");
            let text = format_args!("node {node} {level}: {}{}", line.message, line.fields);
            world.trace().record_node_log(text, is_key_event);
        }
    }

    fn new_span(&self, _: &Attributes<'_>) -> Id {
        Id::from_u64(1)
    }

    fn record(&self, _: &Id, _: &Record<'_>) {}
    fn record_follows_from(&self, _: &Id, _: &Id) {}
    fn enter(&self, _: &Id) {}
    fn exit(&self, _: &Id) {}
}

/// The message text and the formatted fields of one `tracing` event.
#[derive(Default)]
struct LogLine {
    message: String,
    fields: String,
}

impl Visit for LogLine {
    fn record_debug(&mut self, field: &Field, value: &dyn Debug) {
        // Writing to a string does not fail.
        let _ = match field.name() {
            "message" => write!(self.message, "{value:?}"),
            name => write!(self.fields, " {name}={value:?}"),
        };
    }

    fn record_str(&mut self, field: &Field, value: &str) {
        self.record_debug(field, &format_args!("{value}"));
    }
}
