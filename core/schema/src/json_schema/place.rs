//! Names a place in a document for a message, such as `stops[].city`.

use crate::json::shortened;

/// One step from a value to a value inside of it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Step<'a> {
    /// Another rule for the same value.
    Stay,
    Property(&'a str),
    /// The properties that an object does not list.
    OtherProperties,
    Item(usize),
    EveryItem,
}

/// The places that a walk has reached. Each knows only its last step, so long paths cost nothing until one is printed.
#[derive(Debug, Default)]
pub(super) struct Places<'a> {
    steps: Vec<(Place, Step<'a>)>,
}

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

/// Empty for the document itself. Of a long path it gives the end.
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

/// The place as the subject or object of a sentence.
pub(super) fn name(path: &str) -> String {
    if path.is_empty() { "the document".to_owned() } else { format!("`{path}`") }
}

/// The first few of some values, with commas.
pub(super) fn list(values: &mut dyn Iterator<Item = &String>) -> String {
    const SHOWN_MAX: usize = 8;
    let shown: Vec<String> = values.take(SHOWN_MAX).map(|value| shortened(value)).collect();
    shown.join(", ") + if values.next().is_some() { " and more" } else { "" }
}
