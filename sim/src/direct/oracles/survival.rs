//! Ends a run by killing nodes, to check the predictions of the health assessment (O112).

use crate::direct::node::Node;
use crate::direct::node::meta::MetadataReplica;
use crate::direct::node::step_context::broker_of;
use crate::direct::queue::MILLI;
use crate::direct::world::SimWorld;
use crate::shared::check::survival::{
    CHECK_INTERVAL_MS, CHECKS_MAX, SurvivalPrediction, can_commit, count_stopped, find_unexplained_risk,
};
use crate::shared::rng::Rng;
use highwater_core::health::{QuorumHealth, assess};
use highwater_core::ids::BrokerId;

/// The probability, in thousandths, that a run with faults ends with this check.
const SURVIVAL_PERMILLE: u32 = 250;

/// Kills nodes for as long as the assessment predicts that the quorum survives. The cluster must be healthy.
pub(crate) fn run(world: &mut SimWorld, rng: &mut Rng) {
    if world.plan.faults.is_empty() || !rng.happens(SURVIVAL_PERMILLE) {
        return;
    }
    let mut survivors = Vec::from_iter(0..world.nodes.len());
    let mut killed = Vec::new();
    while world.env.oracle_state.violation().is_none()
        && let Some(controller) = active_controller(world)
    {
        let now = world.env.true_clock().mono;
        let quorum = QuorumHealth::from_status(&controller.quorum().describe(now), now);
        let victim = *rng.pick(&survivors);
        let assessment = assess(controller.image(), &quorum);
        if let Some(risk) = find_unexplained_risk(&assessment) {
            return world
                .env
                .oracle_state
                .report_violation("O112", format!("the texts do not explain {risk:?}"));
        }
        let Some(prediction) = SurvivalPrediction::new(&assessment, broker_of(victim)) else { return };
        survivors.retain(|index| *index != victim);
        killed.push(broker_of(victim));
        world.lose_node(victim);
        if let Some(violation) = await_prediction(world, &prediction, &killed) {
            world.env.oracle_state.report_violation("O112", violation);
        }
    }
}

/// Runs the cluster until the prediction holds. Returns the violation if it never does.
fn await_prediction(
    world: &mut SimWorld,
    prediction: &SurvivalPrediction,
    killed: &[BrokerId],
) -> Option<String> {
    let mut violation = None;
    for _ in 0..CHECKS_MAX {
        world.run(world.env.now + CHECK_INTERVAL_MS * MILLI);
        let cells = world.nodes.iter().flat_map(Node::cells);
        let writable = cells.filter(|cell| can_commit(cell.replica(), killed)).count();
        let stopped = active_controller(world).map(|controller| count_stopped(controller.image(), writable));
        violation = prediction.violation(stopped);
        if violation.is_none() {
            break;
        }
    }
    violation
}

fn active_controller(world: &SimWorld) -> Option<&MetadataReplica> {
    world.nodes.iter().filter_map(Node::meta).find(|meta| meta.quorum().is_active())
}
