//! Produces an edited copy of a record. The node reads the original, so the unedited parts keep their exact bytes.

use super::{PlacementCheck, read_record};
use crate::page::RecordPosition;
use crate::page::produce::{self, Receipt};
use crate::page::viewer::Viewer;
use bytes::Bytes;
use highwater_broker::runtime::clock::Clock;
use highwater_client::ConsumedRecord;
use highwater_core::batch::Header;
use highwater_core::client::producer::NewRecord;
use highwater_core::security::Operation;
use highwater_operations::CliError;
use highwater_records::codec::{AvroJson, CodecOptions, DataFormat, Decoder, EncodeError, RecordPart};
use serde::Deserialize;

/// The body of `POST /api/send-edited`.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(in crate::page) struct EditRequest {
    /// By default, the copy goes to the original's partition, unless its key differs.
    target_partition: Option<i32>,
    #[serde(default)]
    placement_check: PlacementCheck,
    #[serde(default)]
    key: PartEdit,
    #[serde(default)]
    value: PartEdit,
    /// Replaces all headers.
    headers: Option<Vec<HeaderEdit>>,
    #[serde(default)]
    avro_json: AvroJson,
}

/// The change to a key or value. An absent field keeps the part, and `null` makes it null.
#[derive(Debug, Default, Deserialize)]
#[serde(from = "Option<FormattedText>")]
enum PartEdit {
    #[default]
    Keep,
    SetNull,
    Replace(FormattedText),
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct HeaderEdit {
    key: FormattedText,
    value: Option<FormattedText>,
}

/// Text, and the format that converts it to bytes. The format `schema` means the schema of the original.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct FormattedText {
    text: String,
    format: DataFormat,
}

pub(in crate::page) async fn send_edited(
    viewer: &Viewer,
    position: &RecordPosition,
    request: EditRequest,
) -> Result<Receipt, CliError> {
    produce::authorize_copy(viewer, &position.topic, "/api/send-edited")?;
    let topic = viewer.require_topic(Operation::Write, &position.topic).await?;
    super::check_partition(&topic, request.target_partition)?;
    let original = read_record(viewer, position).await?;
    let decoder =
        viewer.schemas()?.decoder(CodecOptions { avro_json: request.avro_json, ..CodecOptions::default() });
    let key = request.key.apply(&original, RecordPart::Key, &decoder).await?;
    let value = request.value.apply(&original, RecordPart::Value, &decoder).await?;
    let headers = match request.headers {
        None => original.headers,
        Some(headers) => headers.into_iter().map(HeaderEdit::encode).collect::<Result<_, _>>()?,
    };
    // The original's producer may use another partitioner, and equal keys must stay in one partition.
    let partition = request.target_partition.or((key == original.key).then_some(position.partition));
    let record = NewRecord { timestamp: Clock::wall(), key, value, headers };
    let note = request.placement_check.run(viewer, &topic, partition, &record).await?;
    let mut receipt = produce::produce(viewer, &position.topic, partition, record).await?;
    receipt.notes.extend(note);
    Ok(receipt)
}

impl From<Option<FormattedText>> for PartEdit {
    fn from(replacement: Option<FormattedText>) -> Self {
        replacement.map_or(Self::SetNull, Self::Replace)
    }
}

impl PartEdit {
    async fn apply(
        self,
        original: &ConsumedRecord,
        part: RecordPart,
        decoder: &Decoder,
    ) -> Result<Option<Bytes>, CliError> {
        match self {
            Self::Keep if part == RecordPart::Key => Ok(original.key.clone()),
            Self::Keep => Ok(original.value.clone()),
            Self::SetNull => Ok(None),
            Self::Replace(FormattedText { text, format: DataFormat::Schema }) => {
                decoder.encode_edited(original, part, &text).await.map(Some)
            }
            Self::Replace(FormattedText { text, format }) => format
                .encode(text.into())
                .map(Some)
                .map_err(|source| CliError::usage(EncodeError::Format { part, source })),
        }
    }
}

impl HeaderEdit {
    fn encode(self) -> Result<Header, CliError> {
        let name = self.key.text.clone();
        let encode = |FormattedText { text, format }| {
            format
                .encode(text.into())
                .map_err(|error| CliError::usage(format!("the header {name} cannot be sent: {error}")))
        };
        Ok(Header { key: encode(self.key)?, value: self.value.map(encode).transpose()? })
    }
}
