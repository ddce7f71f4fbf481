//! Builds and formats paths into a JSON document, such as `stops[].city`, for error messages.

use crate::json::shortened;

/// One step of a path, from a JSON value to a value nested in it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum PathStep<'a> {
    /// A path step that leaves the path unchanged, because a subschema (such as the target of a `$ref`) applies
    /// to the same JSON value.
    SameValue,
    Property(&'a str),
    /// A path step to any property that the object's schema does not list, printed as `*`.
    OtherProperties,
    Item(usize),
    EveryItem,
}

/// The paths that a schema traversal has reached. Each entry stores only its parent and its last step, so a
/// long path is cheap until it is formatted.
#[derive(Debug, Default)]
pub(super) struct PathArena<'a> {
    steps: Vec<(PathId, PathStep<'a>)>,
}

/// Identifies a path in a `PathArena` by its index. `None` means the document's root.
#[derive(Debug, Clone, Copy)]
pub(super) struct PathId(Option<usize>);

impl PathId {
    pub(super) const ROOT: PathId = PathId(None);
}

impl<'a> PathArena<'a> {
    pub(super) fn push(&mut self, parent: PathId, step: PathStep<'a>) -> PathId {
        if step == PathStep::SameValue {
            return parent;
        }
        self.steps.push((parent, step));
        PathId(Some(self.steps.len() - 1))
    }

    pub(super) fn format(&self, mut path_id: PathId) -> String {
        let mut steps = Vec::new();
        while let PathId(Some(index)) = path_id {
            steps.push(self.steps[index].1);
            path_id = self.steps[index].0;
        }
        steps.reverse();
        format_path(&steps)
    }
}

/// Formats a path like `stops[].city`. The document's root is the empty string, and a long path is truncated at
/// the start.
pub(super) fn format_path(steps: &[PathStep]) -> String {
    const STEPS_MAX: usize = 24;
    let skipped = steps.len().saturating_sub(STEPS_MAX);
    let mut path = if skipped > 0 { "..".to_owned() } else { String::new() };
    for step in &steps[skipped..] {
        let dot = if path.is_empty() { "" } else { "." };
        match step {
            PathStep::SameValue => {}
            PathStep::Property(name) => path += &format!("{dot}{}", shortened(name)),
            PathStep::OtherProperties => path += &format!("{dot}*"),
            PathStep::Item(index) => path += &format!("[{index}]"),
            PathStep::EveryItem => path += "[]",
        }
    }
    path
}

/// Returns the path in backticks, or "the document" for the empty path, for use in an error message.
pub(super) fn describe_path(path: &str) -> String {
    if path.is_empty() { "the document".to_owned() } else { format!("`{path}`") }
}

/// Formats the first few values as a comma-separated list, followed by "and more" if any remain.
pub(super) fn format_values(values: &mut dyn Iterator<Item = &String>) -> String {
    const LISTED_VALUES_MAX: usize = 8;
    let listed: Vec<String> = values.take(LISTED_VALUES_MAX).map(|value| shortened(value)).collect();
    listed.join(", ") + if values.next().is_some() { " and more" } else { "" }
}
