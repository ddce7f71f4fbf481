//! Reads and writes the message indexes that precede a Protobuf record and identify its message type. The first
//! index is a position among the file's top-level messages, the second a position among that message's nested
//! messages, and so on.
//!
//! The number of indexes comes first, and all numbers are zigzag varints. A single zero is shorthand for the
//! file's first message.

use super::ProtobufSchema;
use super::types::{MessageId, TypeTable};
use super::wire::{ProtoWireReader, ProtoWireWriter, unzigzag, zigzag};
use crate::json::shortened;
use crate::{RecordDecodeError, RecordEncodeError};

const NO_MESSAGE_ERROR: &str = "the schema declares no message";

/// Reads the message indexes at the start of `payload`. Returns the message type that they select, and the
/// remaining bytes.
pub(super) fn read<'a>(
    schema: &ProtobufSchema,
    payload: &'a [u8],
) -> Result<(MessageId, &'a [u8]), RecordDecodeError> {
    let mut reader = ProtoWireReader(payload);
    let mut next = || match reader.read_varint().map(unzigzag).map(usize::try_from) {
        Ok(Ok(number)) => Ok(number),
        _ => Err(RecordDecodeError::new("the record does not begin with message indexes")),
    };
    let count = next()?;
    let mut choices = schema.record_messages();
    let mut message = *choices.first().ok_or_else(|| RecordDecodeError::new(NO_MESSAGE_ERROR))?;
    for level in 0..count {
        let index = next()?;
        let Some(chosen) = choices.get(index) else {
            let parent = if level == 0 { "the schema" } else { &schema.types.message(message).name.full };
            let problem =
                format!("the record names the message with index {index}, which {parent} does not have");
            return Err(RecordDecodeError::new(problem));
        };
        message = *chosen;
        choices = &schema.types.message(message).nested;
    }
    Ok((message, reader.0))
}

/// Returns the message type called `name`, or the file's first message if `name` is `None`, together with its
/// encoded message indexes.
pub(super) fn write(
    schema: &ProtobufSchema,
    name: Option<&str>,
) -> Result<(MessageId, Vec<u8>), RecordEncodeError> {
    let first = *schema.record_messages().first().ok_or_else(|| RecordEncodeError::new(NO_MESSAGE_ERROR))?;
    let (message, indexes) = match name {
        Some(name) => find_message(schema, name)?,
        None => (first, vec![0]),
    };
    let mut writer = ProtoWireWriter::default();
    if indexes == [0] {
        writer.write_varint(0);
    } else {
        writer.write_varint(zigzag(indexes.len() as i64));
        indexes.iter().for_each(|index| writer.write_varint(zigzag(*index as i64)));
    }
    Ok((message, writer.0))
}

/// Returns the message type called `name` and its message indexes: its position among the declared messages at
/// each nesting level, outermost first. `name` is a fully qualified name, a name without the package, or a
/// simple name that only one message has.
fn find_message(schema: &ProtobufSchema, name: &str) -> Result<(MessageId, Vec<usize>), RecordEncodeError> {
    const LISTED_MAX: usize = 20;
    let mut all = Vec::new();
    collect_messages(&schema.types, schema.record_messages(), &[], &mut all);
    let name_of = |id: MessageId| &schema.types.message(id).name;
    let requested = name.trim_start_matches('.');
    let exact =
        all.iter().find(|(id, _)| name_of(*id).full == requested || name_of(*id).local() == requested);
    let similar: Vec<_> = all.iter().filter(|(id, _)| name_of(*id).simple() == requested).collect();
    let problem = match (exact, &similar[..]) {
        (Some(found), _) | (None, &[found]) => return Ok(found.clone()),
        (None, []) => "no message",
        (None, _) => "several messages",
    };
    let mut names: Vec<_> = all.iter().take(LISTED_MAX).map(|(id, _)| name_of(*id).local()).collect();
    if all.len() > LISTED_MAX {
        names.push("...");
    }
    Err(RecordEncodeError::new(format!(
        "the schema has {problem} `{}`: use one of {}",
        shortened(name),
        names.join(", ")
    )))
}

fn collect_messages(
    types: &TypeTable,
    messages: &[MessageId],
    parent_indexes: &[usize],
    all: &mut Vec<(MessageId, Vec<usize>)>,
) {
    for (index, id) in messages.iter().enumerate() {
        let message = types.message(*id);
        if !message.is_map_entry {
            let indexes = [parent_indexes, &[index]].concat();
            all.push((*id, indexes.clone()));
            collect_messages(types, &message.nested, &indexes, all);
        }
    }
}
