//! Validation of the `match` setting, which selects the clients of a metrics subscription (KIP-714). Example:
//! `client_id=rider-.*,client_software_name=librdkafka`.

use super::split_list;
use crate::pattern::{Pattern, PatternLimits};

/// The client attributes that a `match` pattern can test (KIP-714).
const PARAMETERS: [&str; 6] = [
    "client_id",
    "client_instance_id",
    "client_software_name",
    "client_software_version",
    "client_source_address",
    "client_source_port",
];

/// The maximum number of patterns in the `match` setting of a client metrics subscription (KIP-714). The limit
/// is low because the controller compiles each pattern while it holds its lock, and only the last pattern for
/// each client attribute has an effect.
const PATTERNS_MAX: usize = 24;

/// Validates the complete value of a client metrics subscription's `match` setting.
pub(super) fn validate_match(text: &str) -> Result<(), String> {
    if split_list(text).count() > PATTERNS_MAX {
        return Err(format!("match can have at most {PATTERNS_MAX} patterns"));
    }
    split_list(text).try_for_each(validate_entry)
}

/// Validates one `PARAMETER=PATTERN` entry of a client metrics subscription's `match` setting. The parameter
/// must be a known client attribute, and the pattern must be a non-empty regular expression without `=`.
fn validate_entry(entry: &str) -> Result<(), String> {
    let illegal = |reason: &str| Err(format!("match cannot have '{entry}': {reason}"));
    let parts = entry.split_once('=').filter(|(_, pattern)| !pattern.is_empty() && !pattern.contains('='));
    let Some((parameter, pattern)) = parts else { return illegal("it is not PARAMETER=PATTERN") };
    if !PARAMETERS.contains(&parameter.trim()) {
        return illegal(&format!("the parameter is none of {}", PARAMETERS.join(", ")));
    }
    match Pattern::compile(pattern.trim(), PatternLimits::FILTER) {
        Ok(_) => Ok(()),
        Err(error) => illegal(&error.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_number_of_patterns_is_limited() {
        let validate_count = |count| validate_match(&vec!["client_id=a"; count].join(","));
        assert_eq!((validate_count(24).is_ok(), validate_count(25).is_ok()), (true, false));
    }

    #[test]
    fn invalid_patterns_are_rejected_with_a_reason() {
        for entry in ["client_id=rider-.*", " client_software_version = 11\\.1.* ", "client_source_port=a|b"]
        {
            assert_eq!(validate_entry(entry), Ok(()));
        }
        for (entry, reason) in [
            ("client_id", "PARAMETER=PATTERN"),
            ("client_id=", "PARAMETER=PATTERN"),
            ("client_id=a=b", "PARAMETER=PATTERN"),
            ("rider=a", "none of client_id, client_instance_id,"),
            ("client_id=(", "unclosed group"),
            ("client_id=a)(b", "unopened group"),
            ("client_id=(?!a)", "look-around"),
            ("client_id=(a)\\1", "backreferences"),
            ("client_id=(a{1000}){1000}", "exceeds size limit"),
        ] {
            let error = validate_entry(entry).expect_err(entry);
            assert!(
                error.starts_with(&format!("match cannot have '{entry}': ")) && error.contains(reason),
                "{error}"
            );
        }
    }
}
