//! Converts the bytes of keys and values to text and back.

mod decoded;
mod decoder;
mod encoder;
mod format;

pub use decoded::{Decoded, DecodedRecord, RecordSchema};
pub use decoder::Decoder;
pub use encoder::{EncodeError, Encoder, Encoders};
pub use format::{AvroJson, CodecOptions, DataFormat, FormatError};
pub use highwater_schema::frame::RecordPart;
