//! The operator relies on the risks that `highwater health --strict` reports.

use super::data;
use crate::drills::drill::Drill;
use crate::drills::failure::{DrillResult, Failure, Oracle};
use crate::drills::plan::Rng;
use serde_json::Value;

/// Kills a node for which no risk is reported. The cluster must still accept records and metadata changes.
pub(super) fn trust_risks(drill: &mut Drill, rng: &mut Rng) -> DrillResult {
    // The cluster notices damage only when it reads the affected files.
    if !drill.damaged.is_empty() {
        return Ok(());
    }
    let output = drill.run(&format!("syncz {} --strict --json", rng.pick(&drill.nodes())));
    let report = output.json();
    let risks = report["risks"].as_array();
    if output.is_ok() && !risks.is_some_and(Vec::is_empty) {
        return Err(Failure::new(
            Oracle::NoFalseSuccess,
            "health --strict passes despite risks",
            output.combined(),
        ));
    }
    let Some(risks) = risks else { return Ok(()) };
    let concerns = |risk: &Value, node: i64| risk["failure"].is_null() || risk["failure"]["node"] == node;
    let mut dispensable = drill.nodes();
    dispensable.retain(|node| !risks.iter().any(|risk| concerns(risk, *node)));
    if dispensable.is_empty() {
        return Ok(());
    }
    let victim = rng.pick(&dispensable);
    drill.stop(victim, true)?;
    data::require_setting(drill).and_then(|()| data::require_records(drill)).map_err(|failure| {
        Failure::new(
            Oracle::NoFalseSuccess,
            "the loss of a node without risks stops the cluster",
            failure.detail,
        )
    })?;
    drill.start(victim)
}
