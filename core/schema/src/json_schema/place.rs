//! Builds and formats paths into a JSON document, such as `stops[].city`, for error messages.

use crate::json::shortened;

/// One step of a path, from a JSON value to a value nested in it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Step<'a> {
    /// No movement: another schema applies to the same value, so the path is unchanged.
    Stay,
    Property(&'a str),
    /// Any property that the object's schema does not list.
    OtherProperties,
    Item(usize),
    EveryItem,
}

/// The paths that a schema traversal has reached. Each entry stores only its parent and its last step, so a
/// long path is cheap until it is formatted.
#[derive(Debug, Default)]
pub(super) struct Places<'a> {
    steps: Vec<(Place, Step<'a>)>,
}

/// Identifies a path in a `PathArena` by its index. `None` means the document's root.
#[derive(Debug, Clone, Copy)]
pub(super) struct Place(Option<usize>);

impl Place {
    pub(super) const ROOT: Place = Place(None);
}

impl<'a> Places<'a> {
    pub(super) fn step(&mut self, from: Place, step: Step<'a>) -> Place {
        if step == Step::Stay {
            return from;
        }
        self.steps.push((from, step));
        Place(Some(self.steps.len() - 1))
    }

    pub(super) fn path(&self, mut place: Place) -> String {
        let mut steps = Vec::new();
        while let Place(Some(index)) = place {
            steps.push(self.steps[index].1);
            place = self.steps[index].0;
        }
        steps.reverse();
        path(&steps)
    }
}

/// Formats a path like `stops[].city`. The document's root is the empty string, and a long path is truncated at
/// the start.
pub(super) fn path(steps: &[Step]) -> String {
    const STEPS_MAX: usize = 24;
    let skipped = steps.len().saturating_sub(STEPS_MAX);
    let mut path = if skipped > 0 { "..".to_owned() } else { String::new() };
    for step in &steps[skipped..] {
        let dot = if path.is_empty() { "" } else { "." };
        match step {
            Step::Stay => {}
            Step::Property(name) => path += &format!("{dot}{}", shortened(name)),
            Step::OtherProperties => path += &format!("{dot}*"),
            Step::Item(index) => path += &format!("[{index}]"),
            Step::EveryItem => path += "[]",
        }
    }
    path
}

/// Returns the path in backticks, or "the document" for the empty path, for use in an error message.
pub(super) fn name(path: &str) -> String {
    if path.is_empty() { "the document".to_owned() } else { format!("`{path}`") }
}

/// Formats the first few values as a comma-separated list, followed by "and more" if any remain.
pub(super) fn list(values: &mut dyn Iterator<Item = &String>) -> String {
    const SHOWN_MAX: usize = 8;
    let shown: Vec<String> = values.take(SHOWN_MAX).map(|value| shortened(value)).collect();
    shown.join(", ") + if values.next().is_some() { " and more" } else { "" }
}
