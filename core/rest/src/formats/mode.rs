//! The formats in which a client receives keys and values.

use super::RecordPart;
use crate::{EmbeddedFormat, QueryParameters, RestApiError, RestErrorCode};
use highwater_codec::{AvroJson, DataFormat, JsonDialect};

/// How a stream or a consumer instance renders keys and values.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RenderMode {
    pub key: PartFormat,
    pub value: PartFormat,
    /// The client's choice of Avro's JSON, which overrides the formats' default.
    pub avro_json: Option<AvroJson>,
}

/// The format of either keys or values.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PartFormat {
    /// A format of the codec. All but `Auto` can be written back, even after parsing numbers as doubles.
    /// `Auto` uses the first form that applies: the schema, JSON, text, Base64.
    Codec(DataFormat),
    /// The stored JSON, as in Confluent's REST Proxy.
    ConfluentJson,
    /// The JSON that Confluent's REST Proxy decodes with a schema.
    ConfluentSchema,
}

impl RenderMode {
    /// Creates a mode with the same format for keys and values.
    pub const fn uniform(format: PartFormat) -> Self {
        Self { key: format, value: format, avro_json: None }
    }

    /// Applies a client's options for the key format, the value format and Avro's JSON, whose `names` are in
    /// that order. `read` returns an option's value in lower case. An invalid value fails with `code`.
    pub(crate) fn with_options(
        mut self,
        names: [&str; 3],
        code: RestErrorCode,
        mut read: impl FnMut(&str) -> Result<Option<String>, RestApiError>,
    ) -> Result<Self, RestApiError> {
        const FORMATS: &str =
            "text, json, schema, base64, hex, short, int, long, float, double, uuid, raw or auto";
        let [key_option, value_option, avro_option] = names;
        for (option, format) in [(key_option, &mut self.key), (value_option, &mut self.value)] {
            let Some(name) = read(option)? else { continue };
            *format = PartFormat::from_name(&name)
                .ok_or_else(|| RestApiError::new(code, format!("{option} must be {FORMATS}.")))?;
        }
        self.avro_json =
            read(avro_option)?.map(|name| parse_avro_json(avro_option, &name, code)).transpose()?;
        Ok(self)
    }

    pub const fn format(self, part: RecordPart) -> PartFormat {
        match part {
            RecordPart::Key => self.key,
            RecordPart::Value => self.value,
        }
    }
}

impl From<EmbeddedFormat> for RenderMode {
    fn from(format: EmbeddedFormat) -> Self {
        Self::uniform(match format {
            EmbeddedFormat::Binary => PartFormat::BINARY,
            EmbeddedFormat::Json => PartFormat::ConfluentJson,
            EmbeddedFormat::Avro | EmbeddedFormat::JsonSchema | EmbeddedFormat::Protobuf => {
                PartFormat::ConfluentSchema
            }
        })
    }
}

impl PartFormat {
    pub const AUTO: Self = Self::Codec(DataFormat::Auto);
    pub const BINARY: Self = Self::Codec(DataFormat::Base64);

    /// Parses the name of a codec's format, or Confluent's name for it.
    fn from_name(name: &str) -> Option<Self> {
        match name {
            "binary" => Some(Self::BINARY),
            "avro" | "protobuf" | "jsonschema" => Some(Self::Codec(DataFormat::Schema)),
            _ => DataFormat::from_name(name).map(Self::Codec),
        }
    }

    pub(super) const fn uses_schema(self) -> bool {
        match self {
            Self::Codec(format) => format.uses_schema(),
            Self::ConfluentJson => false,
            Self::ConfluentSchema => true,
        }
    }

    pub(super) const fn default_dialect(self) -> JsonDialect {
        match self {
            Self::AUTO => JsonDialect::Complete,
            Self::Codec(_) => JsonDialect::Lossless,
            Self::ConfluentJson | Self::ConfluentSchema => JsonDialect::Standard,
        }
    }
}

/// Parses the parameter `avro_json` of a produce request.
pub fn requested_avro_json(query: &QueryParameters) -> Result<Option<AvroJson>, RestApiError> {
    const OPTION: &str = "avro_json";
    query.text(OPTION)?.map(|name| parse_avro_json(OPTION, name, RestErrorCode::BadRequest)).transpose()
}

fn parse_avro_json(option: &str, name: &str, code: RestErrorCode) -> Result<AvroJson, RestApiError> {
    serde_json::from_value(name.to_ascii_lowercase().into())
        .map_err(|_| RestApiError::new(code, format!("{option} must be readable or standard.")))
}
