//! The way from the top of a schema or record to one of its parts. It lives on the stack, and costs nothing until it is printed.

use std::fmt;

use crate::json::shortened;

#[derive(Clone, Copy)]
pub(super) enum Path<'a> {
    Root,
    Field(&'a Path<'a>, &'a str),
    /// All items of an array.
    Items(&'a Path<'a>),
    /// All values of a map.
    Values(&'a Path<'a>),
    /// One item of an array.
    Index(&'a Path<'a>, usize),
    /// One value of a map.
    Key(&'a Path<'a>, &'a str),
}

impl Path<'_> {
    /// The part as the subject of a sentence.
    pub(super) fn subject(&self) -> String {
        match self {
            Path::Root => "the schema".to_owned(),
            _ => format!("`{self}`"),
        }
    }
}

/// Such as `order.items[].tags{}`. A very long path loses its beginning.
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
