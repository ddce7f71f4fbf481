//! Converts between the syntax tree and `FileDescriptorProto`. The Python and .NET clients send and request
//! schemas as descriptors instead of text.
//!
//! The inline modules below contain the field numbers of `google/protobuf/descriptor.proto`, one module for
//! each descriptor message.

mod options;
mod read;
mod write;

pub(super) use read::read;
pub(super) use write::write;

/// The number of the `name` field, which is the same in the descriptor of every kind of declaration.
const NAME: i32 = 1;

mod file {
    pub(super) const PACKAGE: i32 = 2;
    pub(super) const DEPENDENCY: i32 = 3;
    pub(super) const MESSAGE: i32 = 4;
    pub(super) const ENUM: i32 = 5;
    pub(super) const SERVICE: i32 = 6;
    pub(super) const EXTENSION: i32 = 7;
    pub(super) const PUBLIC_DEPENDENCY: i32 = 10;
    pub(super) const WEAK_DEPENDENCY: i32 = 11;
    pub(super) const SYNTAX: i32 = 12;
}

mod message {
    pub(super) const FIELD: i32 = 2;
    pub(super) const NESTED: i32 = 3;
    pub(super) const ENUM: i32 = 4;
    pub(super) const EXTENSION_RANGE: i32 = 5;
    pub(super) const EXTENSION: i32 = 6;
    pub(super) const ONEOF: i32 = 8;
    pub(super) const RESERVED_RANGE: i32 = 9;
    pub(super) const RESERVED_NAME: i32 = 10;
}

mod field {
    pub(super) const EXTENDEE: i32 = 2;
    pub(super) const NUMBER: i32 = 3;
    pub(super) const LABEL: i32 = 4;
    pub(super) const TYPE: i32 = 5;
    pub(super) const TYPE_NAME: i32 = 6;
    pub(super) const DEFAULT: i32 = 7;
    pub(super) const ONEOF_INDEX: i32 = 9;
    pub(super) const JSON_NAME: i32 = 10;
    pub(super) const PROTO3_OPTIONAL: i32 = 17;

    /// The value of `FieldDescriptorProto.type` for a group. Groups, messages and enums are the only non-scalar
    /// types.
    pub(super) const TYPE_GROUP: i32 = 10;
    pub(super) const TYPE_MESSAGE: i32 = 11;
    pub(super) const TYPE_ENUM: i32 = 14;
}

/// The field numbers of reserved ranges and extension ranges. `END` is exclusive in a message's range, and
/// inclusive in an enum's range.
mod range {
    pub(super) const START: i32 = 1;
    pub(super) const END: i32 = 2;
}

mod enumeration {
    pub(super) const VALUE: i32 = 2;
    pub(super) const RESERVED_RANGE: i32 = 4;
    pub(super) const RESERVED_NAME: i32 = 5;
}

mod enum_value {
    pub(super) const NUMBER: i32 = 2;
}

mod service {
    pub(super) const METHOD: i32 = 2;
}

mod method {
    pub(super) const INPUT: i32 = 2;
    pub(super) const OUTPUT: i32 = 3;
    pub(super) const CLIENT_STREAMING: i32 = 5;
    pub(super) const SERVER_STREAMING: i32 = 6;
}
