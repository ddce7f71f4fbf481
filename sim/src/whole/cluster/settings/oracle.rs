//! O94: replicas, logs, coordinators and the controller use the safest value in any registered broker's file,
//! unless a dynamic setting overrides it. The oracle checks a node whenever it has started or applied metadata, so
//! it also detects a wrong value that applies only briefly.

use super::super::SimCluster;
use super::catalog::{MIN_ISR, MIN_ISR_UNSET, ModelledSetting, Observer, SETTINGS};
use super::model::{NodeModel, ProcessFiles, ProcessId};
use super::upgrade;
use crate::whole::client::SimWorld;
use crate::whole::machine::SimMachine;
use highwater_broker::node::Node;
use highwater_core::config::ConfigMap;
use highwater_core::ids::{BrokerId, TopicPartition};
use highwater_core::metadata::{MetadataImage, PartitionState};
use highwater_core::sorted::SortedMap;
use std::sync::Arc;

/// The oracle's record of the nodes' files, and of the metadata with which it last checked each process.
#[derive(Debug)]
pub(in crate::whole::cluster) struct SettingsOracle {
    /// A node's file before any fault changed it. The agreed settings were then equal on all nodes.
    pub(super) original_file: Arc<ConfigMap>,
    pub(super) files: ProcessFiles,
    checked_images: SortedMap<i32, (ProcessId, Arc<MetadataImage>)>,
}

impl SimCluster {
    /// Enables the oracle unless it is enabled already. Call it before the first change of an agreed setting.
    pub(super) fn enable_settings_oracle(&mut self) {
        self.settings_oracle.get_or_insert_with(|| SettingsOracle {
            original_file: Arc::new(self.machines[0].config_file().clone()),
            files: ProcessFiles::default(),
            checked_images: SortedMap::new(),
        });
    }

    /// Returns a node's file as it was before any fault changed it. Panics unless the oracle is enabled.
    pub(super) fn original_file(&self) -> Arc<ConfigMap> {
        self.settings_oracle.as_ref().expect("a run that changes files has the oracle").original_file.clone()
    }

    /// Checks the settings (O94) and the metadata level (O95) of the nodes whose metadata have changed.
    pub(in crate::whole::cluster) fn poll_settings_oracle(&mut self) {
        if let Some(oracle) = &mut self.settings_oracle {
            oracle.poll(&self.world, &self.machines);
        }
    }
}

impl SettingsOracle {
    fn poll(&mut self, world: &SimWorld, machines: &[SimMachine]) {
        let running = || machines.iter().filter_map(|machine| Some((machine.incarnation(), machine.node()?)));
        for (process, node) in running() {
            self.files.record(process, node.static_config());
        }
        for (process, node) in running() {
            let image = node.image();
            let previous = self.checked_images.insert(node.id().0, (process, image.clone()));
            let previous = previous.filter(|(checked, _)| *checked == process).map(|(_, image)| image);
            if previous.as_ref().is_some_and(|previous| Arc::ptr_eq(previous, &image)) {
                continue;
            }
            if let Some(problem) = upgrade::find_unsupported_metadata(&image) {
                world.history().report_violation("O95", format_args!("node {}: {problem}", node.id()));
            }
            let Some(model) = self.files.model(node.id(), process, &image) else { continue };
            let earlier =
                previous.as_ref().and_then(|previous| self.files.model(node.id(), process, previous));
            let problem =
                find_wrong_value(node, &model).or_else(|| find_missing_elr_member(&earlier?, &model));
            if let Some(problem) = problem {
                world.history().report_violation("O94", format_args!("node {}: {problem}", node.id()));
            }
        }
    }
}

/// Describes a component of `node` that uses another value than `model`, if there is one.
pub(super) fn find_wrong_value(node: &Node, model: &NodeModel<'_>) -> Option<String> {
    let partitions = node.partition_table().all();
    SETTINGS.iter().find_map(|setting| {
        let name = setting.name;
        match setting.observer {
            Observer::Node(observe) => {
                let used = observe(node)?;
                let expected = model.broker_value(setting);
                (used != expected).then(|| format!("it uses {name}={used}, but {expected} must apply"))
            }
            Observer::Partition(observe) => partitions.iter().find_map(|partition| {
                let used = observe(partition)?;
                let expected = model.topic_value(setting, partition.id().topic_id);
                (used != expected).then(|| {
                    let index = partition.id().partition;
                    format!("{} {index} uses {name}={used}, but {expected} must apply", partition.topic())
                })
            }),
        }
    })
}

/// Checks the controller's `min.insync.replicas` by its effect: while the ISR is below that minimum, a broker that
/// leaves it without losing records stays eligible (KIP-966). Describes a partition that lacks such an eligible
/// replica, if there is one. Considers only partitions that changed exactly once between the two models.
fn find_missing_elr_member(earlier: &NodeModel<'_>, current: &NodeModel<'_>) -> Option<String> {
    let setting = ModelledSetting::named(MIN_ISR);
    for topic in current.image.topics() {
        for (index, after) in topic.partitions.iter() {
            let id = TopicPartition { topic_id: topic.id, partition: *index };
            let before = earlier.image.partition(id).filter(|before| is_single_clean_change(before, after));
            let Some(before) = before else { continue };
            let min_isr_in = |model: &NodeModel<'_>| match model.topic_value(setting, topic.id) {
                MIN_ISR_UNSET => 1 + i64::from(after.original_replicas().len() >= 3),
                configured => configured,
            };
            let min_isr = min_isr_in(current).min(min_isr_in(earlier));
            if after.isr.len() >= after.original_replicas().len().min(min_isr as usize) {
                continue;
            }
            let has_left_intact = |broker: &&BrokerId| {
                let registrations = earlier.image.broker(**broker).zip(current.image.broker(**broker));
                registrations.is_some_and(|(old, new)| old.epoch == new.epoch && !new.is_active())
                    && !after.isr.contains(broker)
                    && !current.image.is_replica_failed(id, **broker)
            };
            if let Some(broker) = before.isr.iter().filter(has_left_intact).find(|id| !after.elr.contains(id))
            {
                let name = &topic.name;
                return Some(format!(
                    "{name} {index} needs {min_isr} replicas, but {broker} is not eligible: {after:?}"
                ));
            }
        }
    }
    None
}

/// Whether `after` directly follows `before`, with the same replicas and without an unclean election.
fn is_single_clean_change(before: &PartitionState, after: &PartitionState) -> bool {
    after.partition_epoch.0 == before.partition_epoch.0 + 1
        && after.replicas == before.replicas
        && after.leader.is_none_or(|leader| before.isr.contains(&leader) || before.elr.contains(&leader))
}
