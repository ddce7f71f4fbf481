//! Runs a [healing script](crate::shared::healing) after the ordinary faults, while the clients keep working.

use super::clients::SimClient;
use super::node::meta::CommitWaiter;
use super::node::step_context::{broker_of, node_of};
use super::queue::{MILLI, SimTime};
use super::world::SimWorld;
use crate::shared::healing::{ClusterView, HealingScript, RNG_SALT, ScriptAction};
use crate::shared::rng::Rng;
use crate::shared::scenario::{HealingEnding, RunEnding, Scenario};
use highwater_core::ids::BrokerId;
use highwater_protocol::messages::IncrementalAlterConfigsRequest;

/// The share of a sweep's seeds that end with healing. Such a run takes several times as long as the others.
const ENDING_PERMILLE: u32 = 40;

const POLL_INTERVAL: SimTime = 20 * MILLI;

/// Returns `scenario` with the healing ending that its seed draws, if any, and with spare nodes for that ending.
pub(super) fn with_drawn_ending(scenario: &Scenario) -> Scenario {
    let mut scenario = scenario.clone();
    let mut rng = Rng::new(!scenario.seed ^ RNG_SALT);
    if std::mem::take(&mut scenario.has_lost_nodes) && rng.happens(ENDING_PERMILLE) {
        scenario.ending = Some(RunEnding::Healing(*rng.pick(HealingEnding::DRAWN)));
        scenario.nodes = scenario.nodes.max(*rng.pick(&[4, 5]));
    }
    scenario
}

impl SimWorld {
    /// Runs the scenario's healing ending, if it has one. Returns `false` after a violation.
    pub(super) fn run_healing_ending(&mut self, scenario: &Scenario) -> bool {
        let Some(RunEnding::Healing(ending)) = scenario.ending else { return true };
        self.end_faults();
        let is_operator = |client: &&mut SimClient| {
            matches!(client, SimClient::Operator(_) | SimClient::TieringOperator(_))
        };
        self.clients.iter_mut().filter(is_operator).for_each(SimClient::wind_down);
        let mut script = HealingScript::new(ending, Rng::new(scenario.seed ^ RNG_SALT));
        while self.run(self.env.now + POLL_INTERVAL) {
            let controller =
                self.nodes.iter().find_map(|node| Some((broker_of(node.index), node.healing_status()?)));
            let view = ClusterView {
                now: self.env.true_clock().mono,
                image: self.env.oracle_state.image.clone(),
                controller,
            };
            match script.poll(&view) {
                Ok(ScriptAction::Wait) => {}
                Ok(ScriptAction::Kill(id)) => self.kill_node(node_of(id), false),
                Ok(ScriptAction::Start(id)) => self.start_node(node_of(id)),
                Ok(ScriptAction::FillDisk(id)) => self.set_disk_crowded(id, true),
                Ok(ScriptAction::FreeDisk(id)) => self.set_disk_crowded(id, false),
                Ok(ScriptAction::Configure(request)) => self.configure_brokers(&request),
                Ok(ScriptAction::Finish) => return true,
                Err((oracle, description)) => self.env.oracle_state.report_violation(oracle, description),
            }
        }
        false
    }

    fn set_disk_crowded(&mut self, id: BrokerId, is_crowded: bool) {
        self.nodes[node_of(id)]
            .step(&mut self.env, |process, _| process.healing.is_disk_crowded = is_crowded);
    }

    fn configure_brokers(&mut self, request: &IncrementalAlterConfigsRequest) {
        for node in &mut self.nodes {
            node.step(&mut self.env, |process, env| {
                let plan = process
                    .meta
                    .plan(|controller, context| controller.plan_incremental_alter_configs(context, request));
                if let Some(plan) = plan {
                    process.meta.submit(env, plan.records, CommitWaiter::NoReply);
                }
            });
        }
    }
}
