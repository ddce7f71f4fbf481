//! Reads and writes Protobuf's binary wire format without a schema: a message is a sequence of numbered fields,
//! each with one of five wire types.

use std::fmt;

use super::ast::NUMBER_MAX;

/// The maximum depth of groups that are nested directly in each other. A group has no length prefix, so the
/// reader scans a group's bytes once for each enclosing group.
const GROUP_DEPTH_MAX: usize = 8;

/// The value of a field in its wire representation, not yet interpreted by a schema.
#[derive(Clone, Copy)]
pub(super) enum Raw<'a> {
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

impl Raw<'_> {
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
pub(super) enum Malformed {
    Truncated,
    LongVarint,
    Tag,
    Group,
    DeepGroups,
}

impl fmt::Display for Malformed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Truncated => "the bytes end in the middle of a value",
            Self::LongVarint => "a number is longer than ten bytes",
            Self::Tag => "a field has a number or a wire type that Protobuf does not allow",
            Self::Group => "a group ends that has not begun",
            Self::DeepGroups => return write!(f, "groups are nested more than {GROUP_DEPTH_MAX} deep"),
        })
    }
}

pub(super) struct Reader<'a>(pub &'a [u8]);

impl<'a> Reader<'a> {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn varint(&mut self) -> Result<u64, Malformed> {
        let mut value = 0;
        for shift in (0..u64::BITS).step_by(7) {
            let [byte] = self.array()?;
            value |= u64::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return Ok(value);
            }
        }
        Err(Malformed::LongVarint)
    }

    fn array<const N: usize>(&mut self) -> Result<[u8; N], Malformed> {
        let (array, rest) = self.0.split_first_chunk().ok_or(Malformed::Truncated)?;
        self.0 = rest;
        Ok(*array)
    }

    fn tag(&mut self) -> Result<(i32, WireType), Malformed> {
        let tag = self.varint()?;
        let wire_type = match tag & 7 {
            0 => WireType::Varint,
            1 => WireType::Fixed64,
            2 => WireType::Bytes,
            3 => WireType::GroupStart,
            4 => WireType::GroupEnd,
            5 => WireType::Fixed32,
            _ => return Err(Malformed::Tag),
        };
        match i32::try_from(tag >> 3) {
            Ok(number @ 1..=NUMBER_MAX) => Ok((number, wire_type)),
            _ => Err(Malformed::Tag),
        }
    }

    pub(super) fn field(&mut self) -> Result<(i32, Raw<'a>), Malformed> {
        let (number, wire_type) = self.tag()?;
        let value =
            if wire_type == WireType::GroupStart { self.group(number)? } else { self.value(wire_type)? };
        Ok((number, value))
    }

    /// Reads a value that has no tag, such as an element of a packed repeated field.
    pub(super) fn value(&mut self, wire_type: WireType) -> Result<Raw<'a>, Malformed> {
        match wire_type {
            WireType::Varint => Ok(Raw::Varint(self.varint()?)),
            WireType::Fixed64 => Ok(Raw::Fixed64(u64::from_le_bytes(self.array()?))),
            WireType::Fixed32 => Ok(Raw::Fixed32(u32::from_le_bytes(self.array()?))),
            WireType::Bytes => {
                let length = usize::try_from(self.varint()?).map_err(|_| Malformed::Truncated)?;
                let (bytes, rest) = self.0.split_at_checked(length).ok_or(Malformed::Truncated)?;
                self.0 = rest;
                Ok(Raw::Bytes(bytes))
            }
            WireType::GroupStart | WireType::GroupEnd => Err(Malformed::Group),
        }
    }

    /// Reads up to the end tag of the group with field number `number`, and returns the group's content. Tracks
    /// nested groups with a counter instead of recursion.
    fn group(&mut self, number: i32) -> Result<Raw<'a>, Malformed> {
        let start = self.0;
        let mut depth = 1;
        loop {
            let content = &start[..start.len() - self.0.len()];
            match self.tag()? {
                (_, WireType::GroupStart) if depth == GROUP_DEPTH_MAX => return Err(Malformed::DeepGroups),
                (_, WireType::GroupStart) => depth += 1,
                (_, WireType::GroupEnd) if depth > 1 => depth -= 1,
                (ended, WireType::GroupEnd) if ended == number => return Ok(Raw::Group(content)),
                (_, wire_type) => _ = self.value(wire_type)?,
            }
        }
    }
}

/// Parses all fields of an encoded message, in wire order.
pub(super) fn fields(bytes: &[u8]) -> Result<Vec<(i32, Raw<'_>)>, Malformed> {
    let mut reader = Reader(bytes);
    let mut fields = Vec::new();
    while !reader.is_empty() {
        fields.push(reader.field()?);
    }
    Ok(fields)
}

#[derive(Default)]
pub(super) struct Writer(pub Vec<u8>);

impl Writer {
    pub(super) fn varint(&mut self, mut value: u64) {
        while value >= 0x80 {
            self.0.push(value as u8 | 0x80);
            value >>= 7;
        }
        self.0.push(value as u8);
    }

    fn tag(&mut self, number: i32, wire_type: WireType) {
        assert!((1..=NUMBER_MAX).contains(&number), "the field number {number} must fit into a tag");
        self.varint((number as u64) << 3 | wire_type as u64);
    }

    pub(super) fn field(&mut self, number: i32, value: Raw<'_>) {
        self.tag(number, value.wire_type());
        self.value(value);
        if let Raw::Group(_) = value {
            self.tag(number, WireType::GroupEnd);
        }
    }

    /// Writes a value without a tag, such as an element of a packed repeated field.
    pub(super) fn value(&mut self, value: Raw<'_>) {
        match value {
            Raw::Varint(value) => self.varint(value),
            Raw::Fixed64(value) => self.0.extend(value.to_le_bytes()),
            Raw::Fixed32(value) => self.0.extend(value.to_le_bytes()),
            Raw::Bytes(bytes) => {
                self.varint(bytes.len() as u64);
                self.0.extend(bytes);
            }
            Raw::Group(bytes) => self.0.extend(bytes),
        }
    }

    pub(super) fn integer(&mut self, number: i32, value: i32) {
        self.field(number, Raw::Varint(i64::from(value) as u64));
    }

    pub(super) fn text(&mut self, number: i32, text: &str) {
        self.field(number, Raw::Bytes(text.as_bytes()));
    }

    pub(super) fn message(&mut self, number: i32, message: &Writer) {
        self.field(number, Raw::Bytes(&message.0));
    }
}

pub(super) fn zigzag(value: i64) -> u64 {
    ((value << 1) ^ (value >> 63)) as u64
}

pub(super) fn unzigzag(value: u64) -> i64 {
    (value >> 1) as i64 ^ -((value & 1) as i64)
}
