//! The operator relies on the risks that `highwater health --strict` reports.

use super::data;
use crate::drills::drill::Drill;
use crate::drills::failure::{Checked, Failure, Oracle};
use crate::drills::plan::Dice;
use serde_json::Value;

/// Kills a node for which no risk is reported. The cluster must still accept records and metadata changes.
pub(super) fn trust_risks(drill: &mut Drill, dice: &mut Dice) -> Checked {
    // The cluster notices damage only when it reads the affected files.
    if !drill.damaged.is_empty() {
        return Ok(());
    }
    let ran = drill.act(&format!("syncz {} --strict --json", dice.pick(&drill.nodes())));
    let report = ran.json();
    let risks = report["risks"].as_array();
    if ran.is_ok() && !risks.is_some_and(Vec::is_empty) {
        return Err(Failure::new(Oracle::SuccessIsTrue, "health --strict passes despite risks", ran.said()));
    }
    let Some(risks) = risks else { return Ok(()) };
    let concerns = |risk: &Value, node: i64| risk["failure"].is_null() || risk["failure"]["node"] == node;
    let mut dispensable = drill.nodes();
    dispensable.retain(|node| !risks.iter().any(|risk| concerns(risk, *node)));
    if dispensable.is_empty() {
        return Ok(());
    }
    let victim = dice.pick(&dispensable);
    drill.end(victim, true)?;
    data::insist_on_setting(drill).and_then(|()| data::insist_on_records(drill)).map_err(|failure| {
        Failure::new(
            Oracle::SuccessIsTrue,
            "the loss of a node without risks stops the cluster",
            failure.detail,
        )
    })?;
    drill.start(victim)
}
