//! The settings that become less safe when `highwater cluster decommission` unregisters a broker, because the other
//! brokers' settings files lack its values.

use super::voters;
use highwater_command_support::output::note;
use highwater_core::metadata::UpheldSetting;
use highwater_core::voters::DescribeDepartures;
use highwater_operations::CliError;
use highwater_operations::client::Client;

/// The cluster-wide values that only one node upholds.
pub(super) struct UpheldSettings {
    node: i32,
    settings: Vec<UpheldSetting>,
}

impl UpheldSettings {
    /// Queries the active controller. One of an earlier release reports no settings.
    pub(super) async fn read(client: &Client, node: i32) -> Result<Self, CliError> {
        let departures = voters::send_operation(client, &DescribeDepartures).await;
        let departures =
            departures.map_err(|error| CliError::call("the brokers' settings are unknown", &error))?;
        let mut settings = departures.unwrap_or_default().upheld_settings;
        settings.retain(|setting| setting.broker.0 == node);
        Ok(Self { node, settings })
    }

    pub(super) fn warn(&self) {
        for UpheldSetting { broker, name, value, fallback } in &self.settings {
            note(format!(
                "once node {broker} is unregistered, {name} changes from {value} to {fallback}\n  To keep it, restart \
                 the other brokers with {name}={value} first."
            ));
        }
    }

    /// Fails if unregistering the node would make data expire earlier.
    pub(super) fn check_no_data_expires(&self) -> Result<(), CliError> {
        let names =
            Vec::from_iter(self.settings.iter().filter(|it| it.can_delete_data()).map(|it| it.name.as_str()));
        if names.is_empty() {
            return Ok(());
        }
        Err(CliError::new(format!(
            "node {} is not unregistered, because the change of {} could delete data\n  give the other brokers the same \
             value, or accept the change with --allow-weaker-settings",
            self.node,
            names.join(", ")
        )))
    }
}
