//! Connects [`highwater_codec`] to the registry client, to convert keys and values to text and back.

mod decoded;
mod decoder;
mod edit;
mod encoder;
mod options;

pub use decoded::{Decoded, DecodedRecord, RecordSchema};
pub use decoder::Decoder;
pub use encoder::{EncodeError, EncodeHint, Encoder, Encoders};
pub use highwater_codec::{AvroJson, DataFormat, FormatError};
pub use highwater_schema::frame::RecordPart;
pub use options::CodecOptions;
