//! Converts the bytes of keys and values to text and back.

mod decoder;
mod encoder;

pub use decoder::{Decoded, DecodedRecord, Decoder};
pub use encoder::{Encoder, Encoders};
pub use highwater_schema::frame::RecordPart;
