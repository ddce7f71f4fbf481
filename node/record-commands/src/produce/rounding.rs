//! Detects the integers of a dump that a tool has rounded to doubles, as JavaScript's `JSON.parse` does.

use highwater_core::sorted::SortedMap;
use serde_json::{Number, Value};

/// 2^53. A double represents every smaller integer exactly.
const INEXACT_MIN: f64 = 9_007_199_254_740_992.0;
/// The number of digits of [`INEXACT_MIN`].
const INEXACT_DIGITS_MIN: usize = 16;

/// Whether `json` may contain a number of 2^53 or more. Other records need no comparison with their unedited form.
pub(super) fn may_have_large_number(json: &str) -> bool {
    json.contains("e+")
        || json
            .as_bytes()
            .split(|byte| !byte.is_ascii_digit())
            .any(|digits| digits.len() >= INEXACT_DIGITS_MIN)
}

/// Returns an integer of `stored`, and the rounded number that replaces it in `edited`. Ignores where the numbers are,
/// because the edit may have moved them.
pub(super) fn find_rounded(stored: &str, edited: &str) -> Option<(String, String)> {
    let mut changes = SortedMap::new();
    count_large_numbers(&serde_json::from_str(stored).ok()?, -1, &mut changes);
    count_large_numbers(&serde_json::from_str(edited).ok()?, 1, &mut changes);
    changes.iter().filter(|(_, change)| **change < 0).find_map(|(removed, _)| {
        // Only an integer can have been rounded.
        let double = removed.parse::<i128>().ok()? as f64;
        // Tools print a double's shortest digits, its exact value, or a form with an exponent.
        let forms = [double.to_string(), format!("{double:.0}"), Number::from_f64(double)?.to_string()];
        let added = forms.into_iter().find(|form| changes.get(form).is_some_and(|change| *change > 0))?;
        Some((removed.clone(), added))
    })
}

/// Adds `step` to the count of each large number in `value`.
fn count_large_numbers(value: &Value, step: i64, counts: &mut SortedMap<String, i64>) {
    match value {
        Value::Number(number) if number.as_f64().is_some_and(|double| double.abs() >= INEXACT_MIN) => {
            *counts.entry(number.to_string()).or_default() += step;
        }
        Value::Array(items) => items.iter().for_each(|item| count_large_numbers(item, step, counts)),
        Value::Object(fields) => fields.values().for_each(|field| count_large_numbers(field, step, counts)),
        _ => {}
    }
}
