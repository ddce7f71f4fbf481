//! Files as a `FileDescriptorProto`, which clients for Python and .NET send and ask for in place of the text.
//!
//! The modules below have the field numbers of `google/protobuf/descriptor.proto`, one for each message.

mod options;
mod read;
mod write;

pub(super) use read::read;
pub(super) use write::write;

/// Every declaration has its name in this field.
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

    /// The values of `TYPE` that are no scalars.
    pub(super) const TYPE_GROUP: i32 = 10;
    pub(super) const TYPE_MESSAGE: i32 = 11;
    pub(super) const TYPE_ENUM: i32 = 14;
}

/// A message's range ends before `END`, and an enum's with it.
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
