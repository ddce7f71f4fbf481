//! Creates a cluster's initial SCRAM users from a static setting. Without them, no client could authenticate to
//! add a user.

use highwater_client::random_text;
use highwater_core::config::ConfigMap;
use highwater_core::metadata::{Controller, Plan};
use highwater_core::security::first_users::{SETTING, parse};

/// Plans the metadata records that add the initial SCRAM users from the static settings. The plan is empty if
/// the setting is absent or invalid, if the cluster has ever had a SCRAM user, or if its metadata format does
/// not support users yet.
pub(crate) fn plan(controller: &Controller, static_config: &ConfigMap) -> Plan<()> {
    let Some(text) = static_config.get(SETTING) else { return Plan { records: Vec::new(), response: () } };
    let users = || match parse(text, &random_text()) {
        Ok(users) => {
            tracing::info!(passwords = users.len(), "adding the first SCRAM users of the cluster");
            users
        }
        // `highwater serve` has already validated the setting, but a program that embeds a broker may not have.
        Err(error) => {
            tracing::error!("{SETTING} has no effect: {error}");
            Vec::new()
        }
    };
    controller.plan_first_users(users, random_text().as_str().into())
}
