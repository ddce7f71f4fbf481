//! The scheduled faults that only a cluster of full nodes supports, because they need files or a node's shell.
//!
//! A scenario file lists them under `[[faults]]`, among the faults that both drivers share.

use super::{
    LateRequestFault, LateRequestFaultKind, OfflineDiskFault, OfflineDiskFaultKind, SettingFault,
    SettingFaultKind,
};
use serde::Serialize;
use serde::de::DeserializeOwned;
use toml::{Table, Value};

/// The key of a scenario file's fault schedule.
const FAULTS_KEY: &str = "faults";

/// The entries of a fault schedule that only a cluster of full nodes supports, by injector.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct OperatorFaults {
    pub disks: Vec<OfflineDiskFault>,
    pub settings: Vec<SettingFault>,
    pub late_requests: Vec<LateRequestFault>,
}

impl OperatorFaults {
    /// Removes these faults from the fault schedule of `scenario`, and returns them.
    pub(super) fn extract(scenario: &mut Table) -> Result<Self, toml::de::Error> {
        let Some(Value::Array(schedule)) = scenario.get_mut(FAULTS_KEY) else { return Ok(Self::default()) };
        Ok(Self {
            disks: extract_kind::<OfflineDiskFaultKind, _>(schedule)?,
            settings: extract_kind::<SettingFaultKind, _>(schedule)?,
            late_requests: extract_kind::<LateRequestFaultKind, _>(schedule)?,
        })
    }

    /// Appends these faults to the fault schedule of `scenario`. This is the inverse of `extract`.
    pub(super) fn insert_into(&self, scenario: &mut Table) {
        if let Value::Array(schedule) = scenario.entry(FAULTS_KEY).or_insert_with(|| Value::Array(Vec::new()))
        {
            schedule.extend(self.disks.iter().map(to_value));
            schedule.extend(self.settings.iter().map(to_value));
            schedule.extend(self.late_requests.iter().map(to_value));
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Returns the time for which each fault is scheduled.
    pub(super) fn times_ms(&self) -> impl Iterator<Item = u64> {
        let disks = self.disks.iter().map(|fault| fault.at_ms);
        let settings = self.settings.iter().map(|fault| fault.at_ms);
        disks.chain(settings).chain(self.late_requests.iter().map(|fault| fault.at_ms))
    }

    /// Returns the id of the node that each fault affects.
    pub(super) fn nodes(&self) -> impl Iterator<Item = usize> {
        let disks = self.disks.iter().map(|fault| fault.node);
        let settings = self.settings.iter().filter_map(|fault| fault.node);
        disks.chain(settings).chain(self.late_requests.iter().map(|fault| fault.node))
    }
}

/// Removes the entries of `schedule` whose `kind` is a `Kind`, and parses each as a `Fault`.
fn extract_kind<Kind: DeserializeOwned, Fault: DeserializeOwned>(
    schedule: &mut Vec<Value>,
) -> Result<Vec<Fault>, toml::de::Error> {
    let has_kind =
        |fault: &mut Value| fault.get("kind").is_some_and(|kind| kind.clone().try_into::<Kind>().is_ok());
    schedule.extract_if(.., has_kind).map(Value::try_into).collect()
}

fn to_value(fault: &impl Serialize) -> Value {
    Value::try_from(fault).expect("a fault is a TOML table")
}
