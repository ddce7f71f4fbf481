//! The settings of [healing](crate::healing) as typed fields.

use super::broker::BrokerSettingsReader;
use super::{BROKER, ConfigLayers, ConfigSource, InvalidSettingValue};
use crate::healing::HealingMode;
use std::time::Duration;

const DELAY_SETTING: &str = "highwater.healing.delay.ms";

/// The shortest delay, in broker session timeouts. With less, an ordinary restart would start to copy replicas.
const DELAY_SESSIONS_MIN: i64 = 10;

/// The configured healing settings. [`crate::healing::HealingPolicy`] holds the values in effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HealingConfig {
    /// `highwater.healing`, or `None` if the cluster's default applies.
    pub mode: Option<HealingMode>,
    /// `highwater.healing.delay.ms`, raised to ten session timeouts.
    pub delay: Duration,
    /// `highwater.healing.bytes.per.second`.
    pub bytes_per_second: u64,
    /// `highwater.healing.disk.percent.max`.
    pub disk_percent_max: u64,
}

impl HealingConfig {
    pub(crate) fn resolve(layers: &ConfigLayers<'_>) -> Self {
        let reader = BrokerSettingsReader::new(layers);
        let delay_ms = reader.long(DELAY_SETTING).max(delay_ms_min(&reader));
        Self {
            mode: reader.text("highwater.healing").and_then(|name| HealingMode::from_name(&name)),
            disk_percent_max: reader.long("highwater.healing.disk.percent.max").unsigned_abs(),
            delay: Duration::from_millis(delay_ms.unsigned_abs()),
            bytes_per_second: reader.long("highwater.healing.bytes.per.second").unsigned_abs(),
        }
    }

    /// Rejects a configured delay that is too short. The default is never rejected, so that a node with a very
    /// long session timeout still starts.
    pub(super) fn validate(layers: &ConfigLayers<'_>) -> Result<(), InvalidSettingValue> {
        let reader = BrokerSettingsReader::new(layers);
        let definition = BROKER.definition(DELAY_SETTING).expect("the setting is defined");
        let is_configured = layers.broker(definition).source != ConfigSource::Default;
        let delay_ms = reader.long(DELAY_SETTING);
        let minimum = delay_ms_min(&reader);
        if is_configured && delay_ms < minimum {
            return Err(InvalidSettingValue(format!(
                "{DELAY_SETTING}={delay_ms} is shorter than {DELAY_SESSIONS_MIN} times \
                 broker.session.timeout.ms; set it to {minimum} or more"
            )));
        }
        Ok(())
    }
}

fn delay_ms_min(reader: &BrokerSettingsReader<'_>) -> i64 {
    reader.long("broker.session.timeout.ms") * DELAY_SESSIONS_MIN
}
