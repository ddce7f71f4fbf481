//! Reads and writes Protobuf's binary wire format without a schema: a message is a sequence of numbered fields,
//! each with one of five wire types.

use std::fmt;

use super::ast::FIELD_NUMBER_MAX;

/// The maximum depth of groups that are nested directly in each other. A group has no length prefix, so the
/// reader scans a group's bytes once for each enclosing group.
const GROUP_DEPTH_MAX: usize = 8;

/// The value of a field in its wire representation, not yet interpreted by a schema.
#[derive(Clone, Copy)]
pub(super) enum WireValue<'a> {
    Varint(u64),
    Fixed64(u64),
    Fixed32(u32),
    Bytes(&'a [u8]),
    /// The encoded fields between a group's start tag and end tag.
    Group(&'a [u8]),
}

#[derive(Clone, Copy, PartialEq)]
pub(super) enum WireType {
    Varint = 0,
    Fixed64 = 1,
    Bytes = 2,
    GroupStart = 3,
    GroupEnd = 4,
    Fixed32 = 5,
}

impl WireValue<'_> {
    pub(super) fn wire_type(self) -> WireType {
        match self {
            Self::Varint(_) => WireType::Varint,
            Self::Fixed64(_) => WireType::Fixed64,
            Self::Fixed32(_) => WireType::Fixed32,
            Self::Bytes(_) => WireType::Bytes,
            Self::Group(_) => WireType::GroupStart,
        }
    }

    /// Returns whether this is the zero value, which readers assume for an absent field.
    pub(super) fn is_zero(self) -> bool {
        matches!(self, Self::Varint(0) | Self::Fixed64(0) | Self::Fixed32(0) | Self::Bytes([]))
    }
}

#[derive(Debug)]
pub(super) enum ProtoWireError {
    Truncated,
    VarintTooLong,
    InvalidTag,
    UnmatchedGroupEnd,
    GroupsTooDeep,
}

impl fmt::Display for ProtoWireError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Truncated => "the bytes end in the middle of a value",
            Self::VarintTooLong => "a number is longer than ten bytes",
            Self::InvalidTag => "a field has a number or a wire type that Protobuf does not allow",
            Self::UnmatchedGroupEnd => "a group ends that has not begun",
            Self::GroupsTooDeep => return write!(f, "groups are nested more than {GROUP_DEPTH_MAX} deep"),
        })
    }
}

pub(super) struct ProtoWireReader<'a>(pub &'a [u8]);

impl<'a> ProtoWireReader<'a> {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn read_varint(&mut self) -> Result<u64, ProtoWireError> {
        let mut value = 0;
        for shift in (0..u64::BITS).step_by(7) {
            let [byte] = self.read_array()?;
            value |= u64::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return Ok(value);
            }
        }
        Err(ProtoWireError::VarintTooLong)
    }

    fn read_array<const N: usize>(&mut self) -> Result<[u8; N], ProtoWireError> {
        let (array, rest) = self.0.split_first_chunk().ok_or(ProtoWireError::Truncated)?;
        self.0 = rest;
        Ok(*array)
    }

    fn read_tag(&mut self) -> Result<(i32, WireType), ProtoWireError> {
        let tag = self.read_varint()?;
        let wire_type = match tag & 7 {
            0 => WireType::Varint,
            1 => WireType::Fixed64,
            2 => WireType::Bytes,
            3 => WireType::GroupStart,
            4 => WireType::GroupEnd,
            5 => WireType::Fixed32,
            _ => return Err(ProtoWireError::InvalidTag),
        };
        match i32::try_from(tag >> 3) {
            Ok(number @ 1..=FIELD_NUMBER_MAX) => Ok((number, wire_type)),
            _ => Err(ProtoWireError::InvalidTag),
        }
    }

    pub(super) fn read_field(&mut self) -> Result<(i32, WireValue<'a>), ProtoWireError> {
        let (number, wire_type) = self.read_tag()?;
        let value = if wire_type == WireType::GroupStart {
            self.read_group(number)?
        } else {
            self.read_value(wire_type)?
        };
        Ok((number, value))
    }

    /// Reads a value that has no tag, such as an element of a packed repeated field. Fails if `wire_type` is
    /// the start or end of a group.
    pub(super) fn read_value(&mut self, wire_type: WireType) -> Result<WireValue<'a>, ProtoWireError> {
        match wire_type {
            WireType::Varint => Ok(WireValue::Varint(self.read_varint()?)),
            WireType::Fixed64 => Ok(WireValue::Fixed64(u64::from_le_bytes(self.read_array()?))),
            WireType::Fixed32 => Ok(WireValue::Fixed32(u32::from_le_bytes(self.read_array()?))),
            WireType::Bytes => {
                let length = usize::try_from(self.read_varint()?).map_err(|_| ProtoWireError::Truncated)?;
                let (bytes, rest) = self.0.split_at_checked(length).ok_or(ProtoWireError::Truncated)?;
                self.0 = rest;
                Ok(WireValue::Bytes(bytes))
            }
            WireType::GroupStart | WireType::GroupEnd => Err(ProtoWireError::UnmatchedGroupEnd),
        }
    }

    /// Reads up to the end tag of the group with field number `number`, and returns the group's content. Tracks
    /// nested groups with a counter instead of recursion.
    fn read_group(&mut self, number: i32) -> Result<WireValue<'a>, ProtoWireError> {
        let start = self.0;
        let mut depth = 1;
        loop {
            let content = &start[..start.len() - self.0.len()];
            match self.read_tag()? {
                (_, WireType::GroupStart) if depth == GROUP_DEPTH_MAX => {
                    return Err(ProtoWireError::GroupsTooDeep);
                }
                (_, WireType::GroupStart) => depth += 1,
                (_, WireType::GroupEnd) if depth > 1 => depth -= 1,
                (end_number, WireType::GroupEnd) if end_number == number => {
                    return Ok(WireValue::Group(content));
                }
                (_, wire_type) => _ = self.read_value(wire_type)?,
            }
        }
    }
}

/// Parses all fields of an encoded message, in wire order.
pub(super) fn read_fields(bytes: &[u8]) -> Result<Vec<(i32, WireValue<'_>)>, ProtoWireError> {
    let mut reader = ProtoWireReader(bytes);
    let mut fields = Vec::new();
    while !reader.is_empty() {
        fields.push(reader.read_field()?);
    }
    Ok(fields)
}

#[derive(Default)]
pub(super) struct ProtoWireWriter(pub Vec<u8>);

impl ProtoWireWriter {
    pub(super) fn write_varint(&mut self, mut value: u64) {
        while value >= 0x80 {
            self.0.push(value as u8 | 0x80);
            value >>= 7;
        }
        self.0.push(value as u8);
    }

    fn write_tag(&mut self, number: i32, wire_type: WireType) {
        assert!((1..=FIELD_NUMBER_MAX).contains(&number), "the field number {number} must fit into a tag");
        self.write_varint((number as u64) << 3 | wire_type as u64);
    }

    pub(super) fn write_field(&mut self, number: i32, value: WireValue<'_>) {
        self.write_tag(number, value.wire_type());
        self.write_value(value);
        if let WireValue::Group(_) = value {
            self.write_tag(number, WireType::GroupEnd);
        }
    }

    /// Writes a value without a tag, such as an element of a packed repeated field.
    pub(super) fn write_value(&mut self, value: WireValue<'_>) {
        match value {
            WireValue::Varint(value) => self.write_varint(value),
            WireValue::Fixed64(value) => self.0.extend(value.to_le_bytes()),
            WireValue::Fixed32(value) => self.0.extend(value.to_le_bytes()),
            WireValue::Bytes(bytes) => {
                self.write_varint(bytes.len() as u64);
                self.0.extend(bytes);
            }
            WireValue::Group(bytes) => self.0.extend(bytes),
        }
    }

    pub(super) fn write_integer(&mut self, number: i32, value: i32) {
        self.write_field(number, WireValue::Varint(i64::from(value) as u64));
    }

    pub(super) fn write_text(&mut self, number: i32, text: &str) {
        self.write_field(number, WireValue::Bytes(text.as_bytes()));
    }

    pub(super) fn write_message(&mut self, number: i32, message: &ProtoWireWriter) {
        self.write_field(number, WireValue::Bytes(&message.0));
    }
}

pub(super) fn zigzag(value: i64) -> u64 {
    ((value << 1) ^ (value >> 63)) as u64
}

pub(super) fn unzigzag(value: u64) -> i64 {
    (value >> 1) as i64 ^ -((value & 1) as i64)
}
