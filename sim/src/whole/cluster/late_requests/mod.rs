//! PLACEHOLDER

use super::SimCluster;
use crate::shared::rng::Rng;
use crate::shared::scenario::LateRequestFault;

#[derive(Debug)]
pub(super) struct LateRequestInjector;

impl LateRequestInjector {
    pub(super) fn scripted(_rng: Rng, _faults: &[LateRequestFault]) -> Self {
        Self
    }

    pub(super) fn random(_rng: Rng) -> Option<Self> {
        None
    }

    pub(super) fn inject_planned(&mut self, _cluster: &mut SimCluster, _now_ms: u64) {}

    pub(super) fn inject_random(&mut self, _cluster: &mut SimCluster, _now_ms: u64) {}
}
