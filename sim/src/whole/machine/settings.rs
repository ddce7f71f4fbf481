//! Access to a machine's configuration file, and to its controller for changes that no request can cause.

use super::SimMachine;
use highwater_core::config::{BROKER, BrokerConfig, ConfigLayers, ConfigMap};
use highwater_core::metadata::{Controller, Plan, PlanContext};
use madsim::task::JoinHandle;
use tokio::sync::oneshot;

impl SimMachine {
    /// Returns the configuration file, which the node reads at its next start.
    pub(crate) const fn config_file(&self) -> &ConfigMap {
        &self.config
    }

    /// Edits the configuration file. A running node keeps its settings until it restarts. Panics if a real node
    /// would reject the file, because the simulator starts nodes without that validation.
    pub(crate) fn edit_config_file(&mut self, edit: impl FnOnce(&mut ConfigMap)) {
        let before = self.config.clone();
        edit(&mut self.config);
        let changed: Vec<_> =
            self.config.iter().filter(|(name, value)| before.get(*name) != Some(*value)).collect();
        for (name, value) in &changed {
            let definition = BROKER.lookup(name).unwrap_or_else(|error| panic!("{error}"));
            definition.validate(value).unwrap_or_else(|error| panic!("{error}"));
        }
        let empty = ConfigMap::new();
        let layers = ConfigLayers { dynamic: &empty, dynamic_default: &empty, static_config: &self.config };
        BrokerConfig::validate(&layers).unwrap_or_else(|error| panic!("{error}"));
        let removed: Vec<_> = before.keys().filter(|name| !self.config.contains_key(*name)).collect();
        if !changed.is_empty() || !removed.is_empty() {
            self.record_key_event(format_args!("its file gets {changed:?}, and loses {removed:?}"));
        }
    }

    /// Has this node's controller append the records of `plan`. Returns `None` unless the node is the active
    /// controller. The task returns the plan's response once the records are committed, or `None` if the node has
    /// lost that role.
    pub(crate) fn submit_plan<R: Send + 'static>(
        &self,
        plan: impl FnOnce(&Controller, PlanContext<'_>) -> Plan<R> + Send + 'static,
    ) -> Option<JoinHandle<Option<R>>> {
        let node = self.node.clone().filter(|node| node.controller().is_active())?;
        Some(self.madsim_node.spawn(async move {
            let (sender, receiver) = oneshot::channel();
            let on_reply = move |outcome: Result<R, _>| drop(sender.send(outcome.ok()));
            node.controller().submit(|controller| plan(controller, node.plan_context()), on_reply);
            receiver.await.ok()?
        }))
    }
}
