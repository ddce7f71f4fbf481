//! Rejects scenarios that a simulator cannot run as written, because their passing would prove nothing.

use super::{RunEnding, Scenario, ScenarioError, Simulator};
use crate::direct::PlannedFault;

impl Simulator {
    /// Returns the command that runs the scenario `name` on this simulator.
    fn command(self, name: &str) -> String {
        match self {
            Self::Madsim | Self::Cluster => format!("HIGHWATER_SCENARIO={name} cargo sim --test scenarios"),
            Self::Direct => format!("highwater sim run {name}"),
            Self::Mirror => format!("HIGHWATER_MIRROR_SCENARIO={name} cargo sim --test mirror no_oracle"),
            Self::Http => format!("HIGHWATER_HTTP_SCENARIO={name} cargo sim --test http no_oracle"),
        }
    }
}

impl Scenario {
    /// Checks that `simulator` can run this scenario, whose file is called `name`. A simulator may run another
    /// one's scenario, unless it would omit the scenario's faults, ending, mirror or HTTP clients.
    pub fn validate_for(&self, simulator: Simulator, name: &str) -> Result<(), ScenarioError> {
        if self.simulators.contains(&simulator) {
            return Ok(());
        }
        let Some(intended) = self.simulators.first() else { return Ok(()) };
        let reason = match intended {
            Simulator::Mirror => "it needs two clusters".to_owned(),
            Simulator::Http => "it needs HTTP clients".to_owned(),
            _ => match (Self { simulators: vec![simulator], ..self.clone() }).validate() {
                Ok(()) => return Ok(()),
                Err(ScenarioError(reason)) => reason,
            },
        };
        Err(ScenarioError(format!(
            "this simulator cannot run {name} ({reason}); use `{}`",
            intended.command(name)
        )))
    }

    pub(super) fn validate(&self) -> Result<(), ScenarioError> {
        let invalid = |message: &str| Err(ScenarioError(message.to_owned()));
        self.guard_to_disable()?;
        if !(1..=9).contains(&self.nodes) {
            return invalid("nodes: 1 to 9");
        }
        let uses_replication_factor = self.simulators != [Simulator::Cluster];
        let replication_factor = usize::try_from(self.replication_factor).unwrap_or(0);
        if uses_replication_factor && !(1..=self.nodes).contains(&replication_factor) {
            return invalid("replication_factor: 1 to the number of nodes");
        }
        if !(1..=200).contains(&self.partitions) {
            return invalid("partitions: 1 to 200");
        }
        if self.min_isr == 0 || self.seconds == 0 || self.workload_or_default().batch_interval_us == 0 {
            return invalid("min_isr, seconds and pace_us: above 0");
        }
        let faults = self.faults.iter().flatten();
        let names_unknown_node =
            |planned: &PlannedFault| planned.fault.nodes().any(|node| !(1..=self.nodes).contains(&node));
        let uses_full_nodes = self.simulators.iter().any(|simulator| *simulator != Simulator::Direct);
        if uses_full_nodes && faults.clone().any(|planned| planned.fault.needs_direct_driver()) {
            return invalid(
                "tier: logs that fail alone, and planned faults of the store, take the direct driver",
            );
        }
        let workload = self.workload_or_default();
        if uses_full_nodes
            && (workload.leader_moves_permille > 0
                || workload.partitions_permille > 0
                || workload.share_members > 0)
        {
            return invalid(
                "tier: sharers, and operators who move leaders or add partitions, take the direct driver",
            );
        }
        if self.simulators.contains(&Simulator::Madsim) && self.workload.is_some() {
            return invalid("workload: that of a node that is alone is drawn");
        }
        if (self.has_random_settings || self.store.is_some() || self.has_mirror) && uses_full_nodes {
            return invalid("varies, store, has_mirror: the direct driver only");
        }
        if (self.is_generated || self.has_address_changes) && self.simulators != [Simulator::Cluster] {
            return invalid("drawn, roams: whole nodes only");
        }
        if (self.has_share_group || self.has_log_damage) && !self.is_generated {
            return invalid("shares, damages: drawn runs only");
        }
        if self.mirror.is_some() && self.simulators != [Simulator::Mirror] {
            return invalid("[mirror]: tier \"mirror\" only");
        }
        let has_procedures = self.mirror.as_ref().is_some_and(|mirror| !mirror.procedures.is_empty());
        if has_procedures && faults.clone().next().is_some() {
            return invalid("a run with `procedures` ignores `faults`; remove one of the two");
        }
        self.validate_cluster_fields()?;
        if let Some(voters) = self.voters
            && (!(1..=self.nodes).contains(&voters) || self.simulators != [Simulator::Direct])
        {
            return invalid("voters: from 1 to the number of nodes, and for the direct driver only");
        }
        if !self.reconfigurations.is_empty() && self.nodes < 3 {
            return invalid("reshape: three nodes or more");
        }
        match faults.clone().find(|planned| names_unknown_node(planned)) {
            Some(PlannedFault { fault, .. }) => Err(ScenarioError(format!("no such node: {fault:?}"))),
            None => Ok(()),
        }
    }

    /// Returns the time of the first fault that is scheduled after the injection of faults has ended.
    pub fn first_unreachable_fault_ms(&self) -> Option<u64> {
        let common = self.faults.iter().flatten().map(|planned| planned.at_ms);
        let end_ms = self.seconds.saturating_mul(1000);
        common.chain(self.operator_faults.times_ms()).filter(|at_ms| *at_ms > end_ms).min()
    }

    /// Validates the fields that only a cluster of full nodes supports.
    fn validate_cluster_fields(&self) -> Result<(), ScenarioError> {
        let invalid = |message: &str| Err(ScenarioError(message.to_owned()));
        let has_healing_ending = matches!(self.ending, Some(RunEnding::Healing(_)));
        let nodes_min = self.ending.map_or(1, RunEnding::nodes_min);
        if self.nodes < nodes_min {
            return invalid(&format!("this ending needs `nodes = {nodes_min}` or more"));
        }
        let is_direct_ending = has_healing_ending && self.simulators == [Simulator::Direct];
        let needs_cluster = self.has_operator_faults
            || !self.operator_faults.is_empty()
            || (self.ending.is_some() && !is_direct_ending)
            || self.has_compacted_topic;
        if needs_cluster && self.simulators != [Simulator::Cluster] {
            return invalid("keeps, ending, and operators' faults: tier \"cluster\" only");
        }
        let checks_known_failures = matches!(self.simulators[..], [Simulator::Cluster | Simulator::Mirror]);
        if !self.known_failure.is_empty() && !checks_known_failures {
            return invalid("known_failure: tier \"cluster\" or \"mirror\" only");
        }
        if !self.operator_faults.disks.is_empty() && self.nodes < 3 {
            return invalid("faults of a stopped node's disk: three nodes or more");
        }
        if !self.operator_faults.late_requests.is_empty() && self.nodes < 2 {
            return invalid("faults of forwarded requests need `nodes = 2` or more");
        }
        if self.is_generated && !self.operator_faults.is_empty() {
            return invalid("a drawn run ignores `faults`; remove one of the two");
        }
        if self.simulators == [Simulator::Cluster]
            && let Some(at_ms) = self.first_unreachable_fault_ms()
        {
            return invalid(&format!("the fault at {at_ms} ms would never happen; raise `seconds`"));
        }
        match self.operator_faults.nodes().find(|node| !(1..=self.nodes).contains(node)) {
            Some(node) => Err(ScenarioError(format!("no such node: {node}"))),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn simulator_refuses_a_scenario_whose_purpose_it_would_omit() {
        for (text, command) in [
            ("tier = ['cluster']\nending = 'lost-quorum'", "HIGHWATER_SCENARIO=x "),
            (
                "tier = ['cluster']\nfaults = [{ at_ms = 1, kind = 'remount', node = 1 }]",
                "HIGHWATER_SCENARIO=x ",
            ),
            ("tier = ['mirror']", "HIGHWATER_MIRROR_SCENARIO=x "),
            ("tier = ['http']", "HIGHWATER_HTTP_SCENARIO=x "),
        ] {
            let error = Scenario::parse(text).unwrap().validate_for(Simulator::Direct, "x").unwrap_err();
            assert!(error.0.contains(command), "{error}");
        }
    }

    #[test]
    fn simulator_runs_the_common_faults_of_another_one() {
        for tier in ["", "tier = ['cluster']"] {
            let text = format!("{tier}\nfaults = [{{ at_ms = 1, kind = 'kill', node = 1 }}]");
            assert_eq!(Scenario::parse(&text).unwrap().validate_for(Simulator::Direct, "x"), Ok(()));
        }
    }

    #[test]
    fn small_cluster_of_full_nodes_needs_no_replication_factor() {
        let scenario = Scenario::parse("tier = ['cluster']\nnodes = 1").unwrap();
        assert!(scenario.validate_for(Simulator::Direct, "x").is_err());
    }
}
