//! The path from the root of an Avro schema or record to a nested part, for error messages. A path is a linked
//! list on the stack, so it allocates nothing until it is formatted.

use std::fmt;

use crate::json::shortened;

#[derive(Clone, Copy)]
pub(super) enum Path<'a> {
    Root,
    Field(&'a Path<'a>, &'a str),
    /// Every item of an array, in a path through a schema.
    Items(&'a Path<'a>),
    /// Every value of a map, in a path through a schema.
    Values(&'a Path<'a>),
    /// The array item at an index, in a path through a record.
    Index(&'a Path<'a>, usize),
    /// The map value for a key, in a path through a record.
    Key(&'a Path<'a>, &'a str),
}

impl Path<'_> {
    /// Returns the path in backticks, or "the schema" for the root, for use as the subject of an error message.
    pub(super) fn subject(&self) -> String {
        match self {
            Path::Root => "the schema".to_owned(),
            _ => format!("`{self}`"),
        }
    }
}

/// Formats the path like `order.items[].tags{}`. A very long path is truncated at the start.
impl fmt::Display for Path<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const STEPS_MAX: usize = 24;
        let mut steps = Vec::new();
        let mut path = self;
        loop {
            let (parent, step) = match path {
                Path::Root => break,
                Path::Field(Path::Root, name) => (&Path::Root, (*name).to_owned()),
                Path::Field(parent, name) => (*parent, format!(".{name}")),
                Path::Items(parent) => (*parent, "[]".to_owned()),
                Path::Values(parent) => (*parent, "{}".to_owned()),
                Path::Index(parent, index) => (*parent, format!("[{index}]")),
                Path::Key(parent, key) => (*parent, format!("[{:?}]", shortened(key))),
            };
            if steps.len() == STEPS_MAX {
                f.write_str("..")?;
                break;
            }
            steps.push(step);
            path = parent;
        }
        steps.iter().rev().try_for_each(|step| f.write_str(step))
    }
}
