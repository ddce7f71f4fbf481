//! Typed accessors for the keywords of a JSON schema. Each returns an error that states the expected type if a
//! value is invalid.

use std::collections::BTreeSet;

use crate::Invalid;
use crate::json::{Json, shortened};
use crate::json_schema::decimal::Decimal;
use crate::json_schema::documents::{Draft, Located};
use crate::json_schema::model::Counts;
use crate::json_schema::pattern::{Malformed, Pattern};

impl<'j> Located<'j> {
    pub(super) fn has_any(&self, keywords: &[&str]) -> bool {
        keywords.iter().any(|keyword| self.json.get(keyword).is_some())
    }

    pub(super) fn must_be(&self, keyword: &str, expected: &str, found: &Json) -> Invalid {
        self.invalid(
            found,
            format!("`{}` must be {expected}, and not {}", shortened(keyword), found.describe()),
        )
    }

    fn read<T>(
        &self,
        keyword: &str,
        expected: &str,
        convert: fn(&'j Json) -> Option<T>,
    ) -> Result<Option<T>, Invalid> {
        let Some(json) = self.json.get(keyword) else { return Ok(None) };
        convert(json).map(Some).ok_or_else(|| self.must_be(keyword, expected, json))
    }

    pub(super) fn text(&self, keyword: &str) -> Result<Option<&'j str>, Invalid> {
        self.read(keyword, "a string", Json::as_str)
    }

    pub(super) fn flag(&self, keyword: &str) -> Result<bool, Invalid> {
        Ok(self.read(keyword, "true or false", Json::as_bool)?.unwrap_or(false))
    }

    pub(super) fn array(&self, keyword: &str) -> Result<Option<&'j [Json]>, Invalid> {
        self.read(keyword, "an array", Json::as_array)
    }

    pub(super) fn members(&self, keyword: &str) -> Result<Vec<(&'j str, &'j Json)>, Invalid> {
        let object = self.read(keyword, "an object", Json::as_object)?;
        Ok(object.map_or(Vec::new(), |object| object.iter().collect()))
    }

    pub(super) fn number(&self, keyword: &str) -> Result<Option<Decimal>, Invalid> {
        Ok(self.read(keyword, "a number", Json::as_number)?.map(|number| Decimal::new(number.as_str())))
    }

    pub(super) fn counts(&self, min: &str, max: &str) -> Result<Counts, Invalid> {
        Ok(Counts { min: self.count(min)?, max: self.count(max)? })
    }

    fn count(&self, keyword: &str) -> Result<Option<i64>, Invalid> {
        if self.draft == Draft::Modern {
            return Ok(self.read(keyword, "a number", Json::as_number)?.map(|number| number.as_f64() as i64));
        }
        let fitting = |json: &Json| json.as_number()?.as_i64().filter(|&count| i32::try_from(count).is_ok());
        self.read(keyword, "an integer of at most 2147483647", fitting)
    }

    /// Rejects a boolean schema in draft 4, which has none. Confluent enforces this only for keywords that also
    /// allow an array.
    pub(super) fn refuse_flag_in_draft_4(&self, keyword: &str, json: &Json) -> Result<(), Invalid> {
        if self.draft == Draft::Four && json.as_bool().is_some() {
            return Err(self.must_be(keyword, "an object or an array in draft 4", json));
        }
        Ok(())
    }

    /// Parses an array of property names: the value of `required` or of one dependency.
    pub(super) fn names(&self, keyword: &str, json: &Json) -> Result<BTreeSet<String>, Invalid> {
        let wrong = |found| self.must_be(keyword, "an array of the names of properties", found);
        let items = json.as_array().ok_or_else(|| wrong(json))?;
        items.iter().map(|item| item.as_str().map(str::to_owned).ok_or_else(|| wrong(item))).collect()
    }

    pub(super) fn pattern(&self, written: &str, at: &Json) -> Result<Pattern, Invalid> {
        Pattern::new(written).map_err(|Malformed(why)| {
            self.invalid(at, format!("the pattern `{}` is no regular expression: {why}", shortened(written)))
        })
    }
}
