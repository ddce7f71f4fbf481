//! PLACEHOLDER

use super::SimCluster;
use crate::shared::rng::Rng;
use crate::shared::scenario::RecoveryKind;
use madsim::runtime::NodeHandle;

impl SimCluster {
    pub(super) async fn run_recovery(
        &mut self,
        _kind: RecoveryKind,
        _clients: &NodeHandle,
        _rng: Rng,
    ) -> Option<()> {
        None
    }
}
