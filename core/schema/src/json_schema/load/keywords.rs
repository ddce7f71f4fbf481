//! Typed accessors for the keywords of a JSON schema. Each returns an error that states the expected type if a
//! value is invalid.

use std::collections::BTreeSet;

use crate::SchemaError;
use crate::json::{Json, shortened};
use crate::json_schema::decimal::ExactDecimal;
use crate::json_schema::documents::{Draft, LocatedJson};
use crate::json_schema::model::CountBounds;
use crate::json_schema::pattern::{PatternSyntaxError, RegexPattern};

impl<'j> LocatedJson<'j> {
    pub(super) fn has_any(&self, keywords: &[&str]) -> bool {
        keywords.iter().any(|keyword| self.json.get(keyword).is_some())
    }

    pub(super) fn invalid_value_error(&self, keyword: &str, expected: &str, found: &Json) -> SchemaError {
        self.error_at(
            found,
            format!("`{}` must be {expected}, and not {}", shortened(keyword), found.describe()),
        )
    }

    fn read<T>(
        &self,
        keyword: &str,
        expected: &str,
        convert: fn(&'j Json) -> Option<T>,
    ) -> Result<Option<T>, SchemaError> {
        let Some(json) = self.json.get(keyword) else { return Ok(None) };
        convert(json).map(Some).ok_or_else(|| self.invalid_value_error(keyword, expected, json))
    }

    pub(super) fn text(&self, keyword: &str) -> Result<Option<&'j str>, SchemaError> {
        self.read(keyword, "a string", Json::as_str)
    }

    pub(super) fn flag(&self, keyword: &str) -> Result<bool, SchemaError> {
        Ok(self.read(keyword, "true or false", Json::as_bool)?.unwrap_or(false))
    }

    pub(super) fn array(&self, keyword: &str) -> Result<Option<&'j [Json]>, SchemaError> {
        self.read(keyword, "an array", Json::as_array)
    }

    pub(super) fn members(&self, keyword: &str) -> Result<Vec<(&'j str, &'j Json)>, SchemaError> {
        let object = self.read(keyword, "an object", Json::as_object)?;
        Ok(object.map_or(Vec::new(), |object| object.iter().collect()))
    }

    pub(super) fn number(&self, keyword: &str) -> Result<Option<ExactDecimal>, SchemaError> {
        Ok(self.read(keyword, "a number", Json::as_number)?.map(|number| ExactDecimal::new(number.as_str())))
    }

    pub(super) fn counts(&self, min: &str, max: &str) -> Result<CountBounds, SchemaError> {
        Ok(CountBounds { min: self.count(min)?, max: self.count(max)? })
    }

    fn count(&self, keyword: &str) -> Result<Option<i64>, SchemaError> {
        if self.draft == Draft::Modern {
            return Ok(self.read(keyword, "a number", Json::as_number)?.map(|number| number.as_f64() as i64));
        }
        let as_java_int =
            |json: &Json| json.as_number()?.as_i64().filter(|&count| i32::try_from(count).is_ok());
        self.read(keyword, "an integer of at most 2147483647", as_java_int)
    }

    /// Rejects a boolean schema in draft 4, which has none. Confluent enforces this only for keywords that also
    /// allow an array.
    pub(super) fn reject_boolean_in_draft_4(&self, keyword: &str, json: &Json) -> Result<(), SchemaError> {
        if self.draft == Draft::Four && json.as_bool().is_some() {
            return Err(self.invalid_value_error(keyword, "an object or an array in draft 4", json));
        }
        Ok(())
    }

    /// Parses an array of property names: the value of `required` or of one dependency.
    pub(super) fn property_names(&self, keyword: &str, json: &Json) -> Result<BTreeSet<String>, SchemaError> {
        let error = |found| self.invalid_value_error(keyword, "an array of the names of properties", found);
        let items = json.as_array().ok_or_else(|| error(json))?;
        items.iter().map(|item| item.as_str().map(str::to_owned).ok_or_else(|| error(item))).collect()
    }

    pub(super) fn pattern(&self, source: &str, json: &Json) -> Result<RegexPattern, SchemaError> {
        RegexPattern::new(source).map_err(|PatternSyntaxError(reason)| {
            self.error_at(
                json,
                format!("the pattern `{}` is no regular expression: {reason}", shortened(source)),
            )
        })
    }
}
