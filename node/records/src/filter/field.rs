//! Conditions on the fields of a JSON document, such as `customer.city=Paris && total>=20`.
//!
//! The document is never built in memory: the parser skips everything outside the path, and numbers keep their digits.

use super::SearchText;
use super::operand::{FieldValue, Operand};
use highwater_schema::typed_json::{BRANCH_PREFIX, split_numeric};
use memchr::memmem;
use serde::Deserialize;
use serde::de::{Deserializer, IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde_json::value::RawValue;
use std::borrow::Cow;
use std::cell::RefCell;
use std::cmp::Ordering;
use std::fmt;
use std::str::FromStr;

/// Each condition reads the document once for each level, so both have a bound.
const CONDITIONS_MAX: usize = 16;
const DEPTH_MAX: usize = 32;

/// Each operator precedes those that are its prefixes.
const OPERATORS: [(&str, Operator); 8] = [
    ("==", Operator::Equal),
    ("!=", Operator::Unequal),
    ("<=", Operator::AtMost),
    (">=", Operator::AtLeast),
    ("=", Operator::Equal),
    ("<", Operator::Less),
    (">", Operator::Greater),
    ("~", Operator::Contains),
];

/// Opening and closing quotation marks, also those that a phone or a word processor types.
const QUOTES: [(char, char); 4] =
    [('"', '"'), ('\'', '\''), ('\u{201c}', '\u{201d}'), ('\u{2018}', '\u{2019}')];

/// Conditions that must all hold.
#[derive(Clone, Debug)]
pub(super) struct Conditions(Vec<Condition>);

#[derive(Clone, Debug)]
struct Condition {
    /// Names and indexes with dots between them; empty for the document itself.
    path: String,
    operator: Operator,
    operand: Operand,
    /// The operand as text to look for.
    pattern: SearchText,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Operator {
    Equal,
    Unequal,
    Less,
    AtMost,
    Greater,
    AtLeast,
    Contains,
}

/// An error in parsing conditions.
#[derive(Debug, thiserror::Error)]
pub(super) enum ParseConditionError {
    #[error(
        "'{0}' is no condition: write a field, one of = != < <= > >= ~, and a value, as in customer.city=Paris && total>20. \
         A value with one of these signs or with || needs quotation marks"
    )]
    Syntax(String),
    #[error("&& joins at most {CONDITIONS_MAX} conditions")]
    TooMany,
}

impl FromStr for Conditions {
    type Err = ParseConditionError;

    fn from_str(text: &str) -> Result<Self, ParseConditionError> {
        let mut conditions = Vec::new();
        let mut rest = text;
        while conditions.len() < CONDITIONS_MAX {
            let (condition, after) =
                Condition::split_from(rest).ok_or_else(|| ParseConditionError::Syntax(text.to_owned()))?;
            conditions.push(condition);
            match after.strip_prefix("&&") {
                Some(more) => rest = more,
                None => return Ok(Self(conditions)),
            }
        }
        Err(ParseConditionError::TooMany)
    }
}

impl Conditions {
    pub(super) fn paths(&self) -> impl Iterator<Item = &str> {
        self.0.iter().map(|condition| condition.path.as_str())
    }

    /// Whether all conditions hold. A condition fails if the document is not JSON or lacks the field.
    pub(super) fn matches(&self, document: &[u8]) -> bool {
        json_text(document).is_some_and(|json| self.0.iter().all(|condition| condition.matches_json(json)))
    }

    /// Whether the document contains the names and texts that the conditions need, whatever its syntax.
    pub(super) fn may_match(&self, document: &[u8]) -> bool {
        self.0.iter().all(|condition| condition.has_operand(document) && has_names(document, &condition.path))
    }
}

impl Condition {
    /// Parses the first condition of `text`. Also returns the rest, which is empty or begins with `&&`.
    fn split_from(text: &str) -> Option<(Self, &str)> {
        let (path, rest) = text.split_at(text.find(['=', '!', '<', '>', '~'])?);
        let (sign, operator) = OPERATORS.into_iter().find(|(sign, _)| rest.starts_with(sign))?;
        let right_side = rest[sign.len()..].trim_start();
        let (operand, rest) = split_operand(right_side)?;
        if path.trim().is_empty() || path.contains("&&") {
            return None;
        }
        let is_quoted = right_side.starts_with(QUOTES.map(|(open, _)| open));
        let condition = Self {
            path: dotted(path.trim()),
            operator,
            operand: if is_quoted { Operand::quoted(operand) } else { Operand::unquoted(operand) },
            pattern: SearchText::new(operand),
        };
        Some((condition, rest))
    }

    fn matches_json(&self, document: &str) -> bool {
        // A text search is several times as fast as parsing JSON, and rejects most records.
        self.has_operand(document.as_bytes())
            && Step { accepts: &|field| self.accepts(field), path: &self.path, depth: 0 }
                .matches_json(document)
    }

    /// Returns `false` if a match needs the operand's text, and the document lacks it.
    fn has_operand(&self, document: &[u8]) -> bool {
        let needs_text = self.operator == Operator::Contains
            || (self.operator == Operator::Equal && self.operand.has_one_spelling());
        !needs_text || self.pattern.is_in(document)
    }

    /// Compares the JSON at the end of the path.
    fn accepts(&self, field: &str) -> bool {
        let string = if field.starts_with('"') { serde_json::from_str::<Text<'_>>(field).ok() } else { None };
        let value = match (&string, split_numeric(field)) {
            (Some(Text(text)), _) => FieldValue::String(text),
            (None, Some((text, number))) => FieldValue::Numeric { text, number },
            (None, None) => FieldValue::Literal(field),
        };
        let order = || self.operand.compare(value);
        match self.operator {
            Operator::Equal => self.operand.equals(value),
            Operator::Unequal => !self.operand.equals(value),
            Operator::Less => order().is_some_and(Ordering::is_lt),
            Operator::AtMost => order().is_some_and(Ordering::is_le),
            Operator::Greater => order().is_some_and(Ordering::is_gt),
            Operator::AtLeast => order().is_some_and(Ordering::is_ge),
            Operator::Contains => self.pattern.is_in(value.text().as_bytes()),
        }
    }
}

/// Returns the JSON of the fields that a condition on `path` would test, separated by commas and truncated to
/// `bytes_max`. Returns `None` if the document has no such field.
pub fn field_text(document: &str, path: &str, bytes_max: usize) -> Option<String> {
    let text = RefCell::new(String::new());
    let append = |field: &str| {
        let mut text = text.borrow_mut();
        if text.len() < bytes_max {
            if !text.is_empty() {
                text.push_str(", ");
            }
            let end = field.floor_char_boundary(bytes_max.saturating_sub(text.len()));
            text.push_str(&field[..end]);
            if end < field.len() || text.len() >= bytes_max {
                text.push('\u{2026}');
            }
        }
        // A match would end the traversal of an array.
        false
    };
    let document = document.trim_start_matches('\u{feff}').trim_ascii();
    Step { accepts: &append, path: &dotted(path.trim()), depth: 0 }.matches_json(document);
    Some(text.into_inner()).filter(|text| !text.is_empty())
}

/// Whether a condition on the dotted `path` has a value to test in the document.
pub(super) fn has_field(document: &[u8], path: &str) -> bool {
    // Avoid parsing a document that lacks one of the names, unless an escape could hide it.
    (document.contains(&b'\\') || has_names(document, path))
        && json_text(document)
            .is_some_and(|json| Step { accepts: &|_| true, path, depth: 0 }.matches_json(json))
}

/// Whether the bytes contain each name of the dotted `path`.
fn has_names(document: &[u8], path: &str) -> bool {
    path.split('.')
        .all(|name| name.parse::<usize>().is_ok() || memmem::find(document, name.as_bytes()).is_some())
}

/// Removes a byte-order mark and surrounding whitespace. Returns `None` if the document is not UTF-8.
fn json_text(document: &[u8]) -> Option<&str> {
    Some(str::from_utf8(document).ok()?.trim_start_matches('\u{feff}').trim_ascii())
}

/// Whether conditions can be evaluated on the document.
pub(super) fn is_json(document: &[u8]) -> bool {
    json_text(document).is_some_and(|json| serde_json::from_str::<IgnoredAny>(json).is_ok())
}

fn split_operand(text: &str) -> Option<(&str, &str)> {
    if let Some((open, close)) = QUOTES.into_iter().find(|(open, _)| text.starts_with(*open)) {
        let (operand, rest) = text[open.len_utf8()..].split_once(close)?;
        let rest = rest.trim_start();
        return (rest.is_empty() || rest.starts_with("&&")).then_some((operand, rest));
    }
    let (operand, rest) = text.split_at(text.find("&&").unwrap_or(text.len()));
    // Parsed as one value, `a=1 and b=2` or `a<>1` would silently match nothing.
    let is_other_syntax = operand.contains(['=', '<', '>', '~']) || operand.contains("||");
    (!is_other_syntax).then_some((operand.trim_end(), rest))
}

/// Converts the path syntax of jq and JSONPath, such as `.items[0].name` and `$.items[*].name`, to dotted form.
fn dotted(path: &str) -> String {
    let path = path.replace("[]", "").replace("[*]", "").replace('[', ".").replace([']', '"'], "");
    path.strip_prefix("$.").unwrap_or(&path).trim_start_matches('.').to_owned()
}

/// A JSON string, which is copied only if it has escapes.
#[derive(Deserialize)]
struct Text<'a>(#[serde(borrow)] Cow<'a, str>);

/// The evaluation of a condition at one level of a document.
#[derive(Clone, Copy)]
struct Step<'a> {
    /// Tests the JSON at the end of the path.
    accepts: &'a dyn Fn(&str) -> bool,
    /// The remainder of the path.
    path: &'a str,
    depth: usize,
}

impl Step<'_> {
    fn matches_json(self, json: &str) -> bool {
        let is_union = json.strip_prefix("{\"").is_some_and(|key| key.starts_with(BRANCH_PREFIX));
        if self.path.is_empty() && !json.starts_with('[') && !is_union {
            return (self.accepts)(json);
        }
        if self.depth == DEPTH_MAX || !json.starts_with(['{', '[']) {
            return false;
        }
        let deeper = Self { depth: self.depth + 1, ..self };
        serde_json::Deserializer::from_str(json).deserialize_any(deeper).unwrap_or(false)
    }

    /// Returns the next step if the path starts with `name`. The name may contain dots, as `http.status` does.
    fn after(self, name: &str) -> Option<Self> {
        let rest = self.path.strip_prefix(name)?;
        let path = if rest.is_empty() { rest } else { rest.strip_prefix('.')? };
        Some(Self { path, ..self })
    }
}

impl<'de> Visitor<'de> for Step<'_> {
    type Value = bool;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object or an array")
    }

    fn visit_map<M: MapAccess<'de>>(self, mut fields: M) -> Result<bool, M::Error> {
        let mut is_match = false;
        while let Some(Text(name)) = fields.next_key()? {
            if let Some(branch) = name.strip_prefix(BRANCH_PREFIX) {
                // A path may name the branch of a union, or omit it.
                let value = fields.next_value::<&RawValue>()?.get();
                is_match |= self.after(branch).unwrap_or(self).matches_json(value);
            } else if let Some(step) = self.after(&name) {
                is_match |= step.matches_json(fields.next_value::<&RawValue>()?.get());
            } else {
                fields.next_value::<IgnoredAny>()?;
            }
        }
        Ok(is_match)
    }

    /// An index in the path selects one element. Without an index, any element may match.
    fn visit_seq<S: SeqAccess<'de>>(self, mut elements: S) -> Result<bool, S::Error> {
        let (first, rest) = self.path.split_once('.').unwrap_or((self.path, ""));
        let selected: Option<usize> = first.parse().ok();
        let step = if selected.is_some() { Self { path: rest, ..self } } else { self };
        let mut is_match = false;
        let mut index = 0;
        while let Some(element) = elements.next_element::<&RawValue>()? {
            if !is_match && selected.is_none_or(|selected| selected == index) {
                is_match = step.matches_json(element.get());
            }
            index += 1;
        }
        Ok(is_match)
    }
}
