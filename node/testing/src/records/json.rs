//! The control API's JSON for records. Each field with bytes has a text form, and a form whose name ends in `_base64`.

use super::expectation::{Condition, RecordPart};
use super::{Expectation, Record, StoredRecord};
use crate::Error;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use highwater_client::{Header, NewRecord};
use serde::{Deserialize, Serialize, Serializer};
use serde_json::json;
use std::collections::BTreeMap;
use std::time::Duration;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct RecordFields {
    topic: String,
    partition: Option<i32>,
    key: Option<String>,
    key_base64: Option<String>,
    value: Option<String>,
    value_base64: Option<String>,
    headers: Option<Headers>,
}

#[derive(Deserialize)]
#[serde(
    untagged,
    expecting = "headers must be an object of strings, or a list of objects with key and value"
)]
enum Headers {
    Map(BTreeMap<String, Option<String>>),
    List(Vec<HeaderFields>),
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct HeaderFields {
    key: String,
    value: Option<String>,
    value_base64: Option<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct ExpectationFields {
    topic: String,
    count: Option<usize>,
    keys: Option<Vec<Option<String>>>,
    keys_base64: Option<Vec<Option<String>>>,
    values: Option<Vec<Option<String>>>,
    values_base64: Option<Vec<Option<String>>>,
    timeout_ms: Option<u64>,
    test: Option<String>,
    from_beginning: Option<bool>,
}

/// Returns the bytes of the field `name`, from whichever of its two forms is present.
fn decode(name: &str, text: Option<String>, base64: Option<String>) -> Result<Option<Bytes>, Error> {
    let Some(base64) = base64 else { return Ok(text.map(Bytes::from)) };
    let bytes =
        STANDARD.decode(base64).map_err(|error| Error(format!("{name}_base64 is not base64: {error}")))?;
    if text.is_some_and(|text| text.as_bytes() != bytes) {
        return Err(Error(format!("{name} and {name}_base64 differ: give only one of them")));
    }
    Ok(Some(bytes.into()))
}

impl Headers {
    fn decode(self) -> Result<Vec<Header>, Error> {
        let header =
            |key: String, text, base64| Ok(Header { key: key.into(), value: decode("value", text, base64)? });
        match self {
            Self::Map(map) => map.into_iter().map(|(key, value)| header(key, value, None)).collect(),
            Self::List(list) => {
                list.into_iter().map(|item| header(item.key, item.value, item.value_base64)).collect()
            }
        }
    }
}

impl TryFrom<RecordFields> for Record {
    type Error = Error;

    fn try_from(fields: RecordFields) -> Result<Self, Error> {
        let content = NewRecord {
            key: decode("key", fields.key, fields.key_base64)?,
            value: decode("value", fields.value, fields.value_base64)?,
            headers: fields.headers.map(Headers::decode).transpose()?.unwrap_or_default(),
            ..NewRecord::default()
        };
        Ok(Self { topic: fields.topic, partition: fields.partition, content })
    }
}

impl TryFrom<ExpectationFields> for Expectation {
    type Error = Error;

    fn try_from(fields: ExpectationFields) -> Result<Self, Error> {
        let mut conditions = Vec::from_iter(fields.count.map(Condition::Count));
        for (part, texts, encoded) in [
            (RecordPart::Key, fields.keys, fields.keys_base64),
            (RecordPart::Value, fields.values, fields.values_base64),
        ] {
            if let Some(texts) = texts {
                let items = texts.into_iter().map(|text| text.map(Bytes::from));
                conditions.push(Condition::Contains(part, items.collect()));
            }
            if let Some(encoded) = encoded {
                let items = encoded.into_iter().map(|base64| decode(part.plural(), None, base64));
                conditions.push(Condition::Contains(part, items.collect::<Result<_, _>>()?));
            }
        }
        if conditions.len() > 1 {
            return Err(Error::new("give only one of count, keys, values, keys_base64 and values_base64"));
        }
        let defaults = Self::new(&fields.topic, conditions.pop().unwrap_or(Condition::Count(1)));
        Ok(Self {
            timeout: fields.timeout_ms.map_or(defaults.timeout, Duration::from_millis),
            test: fields.test,
            includes_earlier_records: fields.from_beginning.unwrap_or(false),
            ..defaults
        })
    }
}

impl Serialize for StoredRecord {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let text = |bytes: &Option<Bytes>| String::from_utf8(bytes.as_ref()?.to_vec()).ok();
        let base64 = |bytes: &Option<Bytes>| bytes.as_ref().map(|bytes| STANDARD.encode(bytes));
        let headers = self.headers.iter().map(|Header { key, value }| {
            json!({ "key": String::from_utf8_lossy(key), "value": text(value), "value_base64": base64(value) })
        });
        let fields = json!({
            "partition": self.partition,
            "offset": self.offset,
            "key": text(&self.key),
            "key_base64": base64(&self.key),
            "value": text(&self.value),
            "value_base64": base64(&self.value),
            "headers": headers.collect::<Vec<_>>(),
        });
        fields.serialize(serializer)
    }
}
