//! What a step's mishap means for its client. A step has it only as the end of a sentence.

use super::journal::Entry;
use highwater_protocol::ErrorCode;

/// What the client learns about a request that the broker has carried out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Answer {
    /// It gets the good answer, so many milliseconds late.
    Good { late_ms: u64 },
    /// It gets an error or nothing.
    Missing,
    /// The request is carried out twice, as after a retry.
    Doubled,
}

impl Entry {
    /// What the client learns about the parts of this request that were carried out.
    pub(super) fn answer(&self) -> Answer {
        match &self.step.mishap {
            // Without a trouble, the error is that of another partition.
            Some(mishap) if self.trouble.is_some() => answer(mishap),
            _ => Answer::Good { late_ms: 0 },
        }
    }

    /// The error that the mishap names.
    pub(super) fn error(&self) -> Option<ErrorCode> {
        error(self.step.mishap.as_deref()?)
    }

    pub(super) fn mishap(&self) -> &str {
        self.step.mishap.as_deref().unwrap_or("fails")
    }
}

fn answer(mishap: &str) -> Answer {
    let seconds =
        mishap.strip_suffix(" s late").and_then(|text| text.rsplit(' ').next()?.parse::<f64>().ok());
    match seconds {
        Some(seconds) => Answer::Good { late_ms: (seconds * 1000.0).round() as u64 },
        None if mishap.ends_with("twice") => Answer::Doubled,
        None => Answer::Missing,
    }
}

fn error(mishap: &str) -> Option<ErrorCode> {
    let name =
        mishap.split([' ', ',']).find(|word| word.starts_with(|char: char| char.is_ascii_uppercase()))?;
    ErrorCode::ALL.iter().copied().find(|code| code.name() == name)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Effect, Request, Trouble};

    #[test]
    fn the_sentences_of_troubles_are_understood() {
        for (effect, expected, code) in [
            (Effect::Delay, Answer::Good { late_ms: 1250 }, None),
            (Effect::Duplicate, Answer::Doubled, None),
            (Effect::LoseAnswer, Answer::Missing, None),
            (Effect::KillNode, Answer::Missing, None),
            (Effect::TimeOut, Answer::Missing, Some(ErrorCode::RequestTimedOut)),
            (Effect::Refuse, Answer::Missing, Some(ErrorCode::NotEnoughReplicas)),
        ] {
            let sentence = Trouble { ms: Some(1250), ..Trouble::new(Request::Produce, effect) }.to_string();
            let mishap = sentence.strip_prefix("The 1st write ").unwrap().trim_end_matches('.');
            assert_eq!((answer(mishap), error(mishap)), (expected, code), "{mishap}");
        }
    }
}
