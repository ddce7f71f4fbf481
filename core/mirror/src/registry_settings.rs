//! Reports the global settings of the target's schema registry that differ from the source's. Compatibility levels are in
//! [`crate::schema_levels`].

use crate::decision::Decision;
use crate::finding::{FindingVerdict, MirrorFinding};
use crate::plan::format_name_list;

/// A global setting of the registry, other than its compatibility level, that differs after a copy.
#[derive(Debug)]
pub struct GlobalSettingDifference {
    /// The setting's name, such as `normalize`.
    pub name: String,
    /// The target's value as JSON, if it has one.
    pub target: Option<String>,
    /// The source's value as JSON, if it has one.
    pub source: Option<String>,
}

impl GlobalSettingDifference {
    /// Returns the finding that requires the operator to change or accept the setting.
    pub fn finding(&self) -> MirrorFinding {
        let [target, source] =
            [&self.target, &self.source].map(|value| value.as_deref().unwrap_or("not set"));
        let text = format!(
            "The schema registry's global setting {} is {target} here, and {source} at the source, so producers may not find \
             or register their schemas as before. `PUT /config` changes it here, and `PUT /config/SUBJECT` for one subject.",
            self.name
        );
        MirrorFinding::new(FindingVerdict::Note, text).needing(Decision::Schemas)
    }
}

/// Requires a decision about a registry `mode` that would keep producers from registering schemas once they have moved.
pub fn registry_mode_finding(mode: &str) -> MirrorFinding {
    let sentence = format!(
        "Only this cluster's schema registry has the mode {mode}, in which producers cannot register schemas. Run \
         `highwater schema mode --set READWRITE` here."
    );
    MirrorFinding::new(FindingVerdict::Note, sentence).needing(Decision::Schemas)
}

/// Returns the note about `subjects` that reject new versions in the target because they do so at the source.
pub fn read_only_subjects_finding(subjects: &[String]) -> Option<MirrorFinding> {
    (!subjects.is_empty()).then(|| {
        let sentence = format!(
            "These subjects are read-only at the source, and here too: {}. If that was only meant for the migration, run \
             `highwater schema mode SUBJECT --set READWRITE` here after the promotion.",
            format_name_list(subjects)
        );
        MirrorFinding::new(FindingVerdict::Note, sentence)
    })
}
