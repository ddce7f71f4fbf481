//! Reports security settings that protect less than they appear to, while the node runs.

use super::NodeSecurity;
use crate::config::{SaslSource, SettingUsage};
use highwater_core::health::{FindingKind, NodeFinding};
use highwater_core::security::anonymous::HttpApi;
use std::sync::atomic::Ordering;

/// The node's ports, and the warnings about them that currently apply and have been logged.
#[derive(Debug)]
pub(super) struct Diagnostics {
    usage: SettingUsage,
    logged_warnings: Vec<String>,
}

impl NodeSecurity {
    /// Starts to report problems with the settings of the ports in `usage`. Test clusters and simulated nodes do
    /// not call this, because their settings do not describe their ports.
    pub fn enable_diagnostics(&self, usage: SettingUsage) {
        *self.diagnostics.lock() = Some(Diagnostics { usage, logged_warnings: Vec::new() });
        self.log_new_warnings();
    }

    /// Records whether the latest reload of a certificate or of OAuth keys has failed.
    pub fn set_reload_failing(&self, is_failing: bool) {
        self.is_reload_failing.store(is_failing, Ordering::Relaxed);
    }

    pub(crate) fn reload_finding(&self) -> Option<NodeFinding> {
        let problem = "it cannot reload its certificates or OAuth keys, and may not work after a restart";
        let remedy = "The node's log names the cause. Remove it before you stop the node.";
        let is_failing = self.is_reload_failing.load(Ordering::Relaxed);
        is_failing.then(|| NodeFinding::new(self.view.id(), FindingKind::ReloadFailing, problem, remedy))
    }

    /// Explains why no client can authenticate at the HTTP port for records. Returns `None` if some client can.
    pub fn http_lockout(&self) -> Option<String> {
        self.lockout(self.diagnostics.lock().as_ref()?.usage.http_port()?)
    }

    /// Logs ineffective dynamic settings, and the reason why the HTTP port refuses anonymous callers or all callers.
    pub(super) fn log_new_warnings(&self) {
        let mut diagnostics = self.diagnostics.lock();
        let Some(Diagnostics { usage, logged_warnings }) = &mut *diagnostics else { return };
        let mut warnings =
            usage.dynamic_warnings(self.view.image().layers(self.view.id(), self.view.static_config()));
        if usage.http_port().is_some()
            && self.has_current_metadata()
            && let Some(restriction) = self.bypassed_restriction(HttpApi::Records)
        {
            warnings.push(format!("the HTTP port refuses anonymous callers, because {restriction}"));
        }
        // Invalid static settings have their own warning.
        if let Some(access) = usage.http_port()
            && !matches!(access.sasl, SaslSource::Invalid(_))
            && self.has_current_metadata()
        {
            warnings.extend(self.lockout(access));
        }
        for warning in warnings.iter().filter(|warning| !logged_warnings.contains(warning)) {
            tracing::warn!("{warning}");
        }
        *logged_warnings = warnings;
    }
}
