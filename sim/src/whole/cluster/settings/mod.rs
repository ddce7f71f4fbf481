//! PLACEHOLDER

use super::SimCluster;
use crate::shared::rng::Rng;
use crate::shared::scenario::SettingFault;

#[derive(Debug)]
pub(super) struct SettingsInjector;

impl SettingsInjector {
    pub(super) fn scripted(_rng: Rng, _faults: &[SettingFault]) -> Self {
        Self
    }

    pub(super) fn random(_rng: Rng) -> Option<Self> {
        None
    }

    pub(super) fn prepare(&mut self, _cluster: &mut SimCluster) {}

    pub(super) async fn inject_planned(&mut self, _cluster: &mut SimCluster, _now_ms: u64) {}

    pub(super) async fn inject_random(
        &mut self,
        _cluster: &mut SimCluster,
        _now_ms: u64,
    ) -> Vec<super::operator_faults::ScheduledStart> {
        Vec::new()
    }
}

impl SimCluster {
    pub(super) fn check_agreed_settings(&mut self) {}
}
