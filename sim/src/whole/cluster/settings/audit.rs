//! O94, as clients and operators see it once the metadata have converged: DescribeConfigs and CreateTopics report
//! the values that apply, and a node warns about exactly those values of its file that do not.

use super::super::SimCluster;
use super::catalog::{MIN_ISR, MIN_ISR_UNSET, ModelledSetting, SETTINGS};
use super::model::{NodeModel, ProcessFiles};
use super::oracle::find_wrong_value;
use crate::shared::rng::Rng;
use crate::whole::client::SimClient;
use crate::whole::client_host::ClientHost;
use crate::whole::workload::tools::healthy_cluster::{self, ReportedSettings};
use highwater_broker::node::Node;
use highwater_core::metadata::ConfigResource;

/// XORed into the seed to give the audit its own random generator.
const AUDIT_SALT: u64 = 0x4147_5245_4544_0000;

/// A topic that every workload has.
const TOPIC: &str = "orders";

impl SimCluster {
    /// Audits the agreed settings of a healthy, converged cluster, if the run has changed any. Returns `None`
    /// after a violation.
    pub(in crate::whole::cluster) async fn check_agreed_settings(
        &mut self,
        clients: &ClientHost,
        seed: u64,
    ) -> Option<()> {
        if self.settings_oracle.is_none() || self.world.history().are_oracles_disabled {
            return Some(());
        }
        self.require_no_violation()?;
        let mut rng = Rng::new(seed ^ AUDIT_SALT);
        for index in 0..self.len() {
            let client = SimClient::new(&self.world, rng.fork(), "settings-auditor");
            let broker = self.machines[index].id();
            let described =
                self.run_operator(clients, healthy_cluster::describe_topic(client, broker, TOPIC)).await?;
            self.audit_node(index, |node, model, files| {
                let topic = model.image.topic(TOPIC)?.id;
                find_wrong_value(node, model).or_else(|| find_wrong_warning(node, model, files)).or_else(
                    || {
                        find_wrong_report("DescribeConfigs", &described, self.min_isr(), |setting| {
                            model.topic_value(setting, topic)
                        })
                    },
                )
            })?;
        }
        let client = SimClient::new(&self.world, rng.fork(), "settings-auditor");
        let previewed = self.run_operator(clients, healthy_cluster::preview_topic(client)).await?;
        let is_controller =
            |index: &usize| self.machines[*index].node().is_some_and(|node| node.controller().is_active());
        let Some(controller) = (0..self.len()).find(is_controller) else { return Some(()) };
        self.audit_node(controller, |_, model, _| {
            find_wrong_report("CreateTopics", &previewed, 1, |setting| model.broker_value(setting))
        })
    }

    /// Reports the problem that `find_problem` finds in the node at `index`, and then returns `None`.
    fn audit_node(
        &self,
        index: usize,
        find_problem: impl FnOnce(&Node, &NodeModel<'_>, &ProcessFiles) -> Option<String>,
    ) -> Option<()> {
        let files = &self.settings_oracle.as_ref()?.files;
        let machine = &self.machines[index];
        let Some(node) = machine.node() else { return Some(()) };
        let image = node.image();
        let problem = match files.model(node.id(), machine.incarnation(), &image) {
            Some(model) => find_problem(node, &model, files),
            None => Some("its metadata have a registration of an unknown process".to_owned()),
        };
        if let Some(problem) = problem {
            self.world.history().report_violation("O94", format_args!("node {}: {problem}", node.id()));
        }
        self.require_no_violation()
    }
}

/// Describes a topic setting whose value in the response to `request` is not the expected one, if there is one.
fn find_wrong_report(
    request: &str,
    reported: &ReportedSettings,
    default_min_isr: usize,
    expected_value: impl Fn(&ModelledSetting) -> i64,
) -> Option<String> {
    SETTINGS.iter().find_map(|setting| {
        let name = setting.topic_name?;
        let text = reported.get(name);
        let expected = match expected_value(setting) {
            MIN_ISR_UNSET if name == MIN_ISR => default_min_isr as i64,
            expected => expected,
        };
        (text.map(|text| setting.parse(text)) != Some(expected))
            .then(|| format!("{request} reports {name}={text:?}, but {expected} applies"))
    })
}

/// Describes a wrong or missing warning of `node` about a value of its file that does not apply, if there is one. A
/// warning must name the value that applies, and a broker whose file is the cause.
fn find_wrong_warning(node: &Node, model: &NodeModel<'_>, files: &ProcessFiles) -> Option<String> {
    let warnings = model.image.overridden_settings(node.static_config());
    let dynamic_defaults = model.image.config(&ConfigResource::BrokerDefault);
    SETTINGS.iter().find_map(|setting| {
        let local = setting.value_in_file(node.static_config());
        let agreed = model.agreed_value(setting);
        let lacks_store =
            setting.name.starts_with("highwater.tiering.") && node.broker_config().tiering.store.is_none();
        let should_warn = local != agreed && !lacks_store && !dynamic_defaults.contains_key(setting.name);
        let warning = warnings.iter().find(|warning| warning.name == setting.name);
        let is_correct = warning.map_or(!should_warn, |warning| {
            let cause =
                warning.announced_by.and_then(|id| files.registered_value(model.image.broker(id)?, setting));
            should_warn
                && setting.parse(&warning.local_value) == local
                && setting.parse(&warning.agreed) == agreed
                && cause.is_some_and(|cause| setting.safer_of(local, cause) != local)
        });
        let name = setting.name;
        (!is_correct)
            .then(|| format!("its file has {name}={local}, {agreed} applies, and it warns {warning:?}"))
    })
}
