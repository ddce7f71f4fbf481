//! Gives a cluster its first SCRAM users, without which nobody could log in to add one.

use highwater_client::random_text;
use highwater_core::config::ConfigMap;
use highwater_core::metadata::{Controller, Plan};
use highwater_core::security::first_users::{SETTING, parse};

/// Plans the users of the settings, if the cluster has never had any.
pub(crate) fn plan(controller: &Controller, fixed: &ConfigMap) -> Plan<()> {
    let Some(text) = fixed.get(SETTING) else { return Plan { records: Vec::new(), response: () } };
    let users = || match parse(text, &random_text()) {
        Ok(users) => {
            tracing::info!(passwords = users.len(), "adding the first SCRAM users of the cluster");
            users
        }
        // `highwater serve` has checked it. A program that starts a broker may not have.
        Err(error) => {
            tracing::error!("{SETTING} has no effect: {error}");
            Vec::new()
        }
    };
    controller.plan_first_users(users, random_text().as_str().into())
}
