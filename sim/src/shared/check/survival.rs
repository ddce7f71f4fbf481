//! O112: the loss of a node stops no more than the health assessment has predicted.
//!
//! A driver kills nodes one after another, without restarting any, until the assessment predicts the loss of the
//! quorum. All predictions but the first therefore concern a cluster that is already degraded.

use highwater_core::health::{Assessment, Consequence, FailureDomain, Risk};
use highwater_core::ids::BrokerId;
use highwater_core::metadata::MetadataImage;
use highwater_core::replica::{Replica, ReplicaRole};

/// The interval between checks. It exceeds the time after which the assessment regards a killed voter as missing.
pub(crate) const CHECK_INTERVAL_MS: u64 = 2500;

/// The number of checks after which a prediction must hold. It allows for an election and a session timeout.
pub(crate) const CHECKS_MAX: usize = 12;

/// The prediction that the cluster keeps a controller without `victim`, and that few or no partitions stop.
#[derive(Debug)]
pub(crate) struct SurvivalPrediction {
    victim: BrokerId,
    stopped_partitions_max: usize,
}

impl SurvivalPrediction {
    /// Returns `None` if the assessment predicts the loss of the quorum, which may stop everything.
    pub(crate) fn new(assessment: &Assessment, victim: BrokerId) -> Option<Self> {
        if assessment.risks_without(victim).any(|risk| risk.consequence == Consequence::QuorumLost) {
            return None;
        }
        let stopped_partitions_max = assessment.risks_without(victim).map(|risk| risk.partition_count).sum();
        Some(Self { victim, stopped_partitions_max })
    }

    /// Describes how the cluster contradicts the prediction, if it does. `stopped` is the result of
    /// [`count_stopped`], or `None` if the cluster has no active controller.
    pub(crate) fn violation(&self, stopped: Option<usize>) -> Option<String> {
        let Self { victim, stopped_partitions_max } = *self;
        let Some(stopped) = stopped else {
            return Some(format!(
                "the quorum was predicted to survive the loss of node {victim}, but has no leader"
            ));
        };
        (stopped > stopped_partitions_max).then(|| {
            format!("{stopped} partitions accept no writes without node {victim}, but {stopped_partitions_max} were predicted")
        })
    }
}

/// Counts the partitions that accept no writes. `image` is the metadata of the active controller, and
/// `writable_partitions` counts the replicas that satisfy [`can_commit`].
pub(crate) fn count_stopped(image: &MetadataImage, writable_partitions: usize) -> usize {
    let partitions: usize = image.topics().map(|topic| topic.partitions.len()).sum();
    partitions.saturating_sub(writable_partitions)
}

/// Whether `replica` leads its partition, and can commit records without any of the `killed` nodes.
pub(crate) fn can_commit(replica: &Replica, killed: &[BrokerId]) -> bool {
    let ReplicaRole::Leader(leader) = replica.role() else { return false };
    leader.can_commit(replica.settings())
        && !leader.maximal_isr().iter().any(|member| killed.contains(member))
}

/// Returns a risk whose texts do not tell an operator what fails, which topics that affects, and what to do.
pub(crate) fn find_unexplained_risk(assessment: &Assessment) -> Option<&Risk> {
    assessment.risks.iter().find(|risk| {
        let problem = risk.problem();
        let condition = match &risk.failure {
            Some(FailureDomain::Node(id)) => format!("without node {id},"),
            Some(FailureDomain::Rack(name)) => format!("without rack {name},"),
            None => "at present,".to_owned(),
        };
        let names_topics = risk.topics.iter().all(|topic| problem.contains(topic));
        !problem.starts_with(&condition) || !names_topics || risk.remedy().is_empty()
    })
}
