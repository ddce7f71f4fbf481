//! The path from the root of an Avro schema or record to a nested part, for error messages. A path is a linked
//! list on the stack, so it allocates nothing until it is formatted.

use std::fmt;

use crate::json::shortened;

#[derive(Clone, Copy)]
pub(super) enum FieldPath<'a> {
    Root,
    Field(&'a FieldPath<'a>, &'a str),
    /// The path to the items of the array at the given parent path, printed as `[]`. Used for locations in a
    /// schema.
    Items(&'a FieldPath<'a>),
    /// The path to the values of the map at the given parent path, printed as `{}`. Used for locations in a
    /// schema.
    Values(&'a FieldPath<'a>),
    /// The path to the item with the given index in the array at the parent path. Used for locations in a
    /// record's data.
    Index(&'a FieldPath<'a>, usize),
    /// The path to the value with the given key in the map at the parent path. Used for locations in a record's
    /// data.
    Key(&'a FieldPath<'a>, &'a str),
}

impl FieldPath<'_> {
    /// Returns the path in backticks, or "the schema" for the root, for use as the subject of an error message.
    pub(super) fn describe(&self) -> String {
        match self {
            FieldPath::Root => "the schema".to_owned(),
            _ => format!("`{self}`"),
        }
    }
}

/// Formats the path like `order.items[].tags{}`. A very long path is truncated at the start.
impl fmt::Display for FieldPath<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const SEGMENTS_MAX: usize = 24;
        let mut segments = Vec::new();
        let mut path = self;
        loop {
            let (parent, segment) = match path {
                FieldPath::Root => break,
                FieldPath::Field(FieldPath::Root, name) => (&FieldPath::Root, (*name).to_owned()),
                FieldPath::Field(parent, name) => (*parent, format!(".{name}")),
                FieldPath::Items(parent) => (*parent, "[]".to_owned()),
                FieldPath::Values(parent) => (*parent, "{}".to_owned()),
                FieldPath::Index(parent, index) => (*parent, format!("[{index}]")),
                FieldPath::Key(parent, key) => (*parent, format!("[{:?}]", shortened(key))),
            };
            if segments.len() == SEGMENTS_MAX {
                f.write_str("..")?;
                break;
            }
            segments.push(segment);
            path = parent;
        }
        segments.iter().rev().try_for_each(|segment| f.write_str(segment))
    }
}
