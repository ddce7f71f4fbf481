//! The error for a value that does not fit the grammar.

/// An invalid value, with the text that the user wrote. Each message names the valid forms.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InputError {
    #[error(
        "{0:?} is no time; write 2026-11-22T19:30:00Z, \"1h ago\", or @ and seconds or milliseconds since 1970"
    )]
    Time(String),
    #[error("{0:?} is a time of day without a date; write 2026-11-22T09:00:00Z, or \"9h ago\" for an age")]
    TimeOfDay(String),
    #[error(
        "{digits} is ambiguous; write {date_time} for that date and time, or @{digits} for a Unix timestamp"
    )]
    AmbiguousTime { digits: String, date_time: String },
    #[error("{0:?} is no duration; write a time such as 500ms, 90s, 5m, 2d or PT30M")]
    Duration(String),
    #[error("the duration must not be zero; write a time such as 90s or 5m")]
    ZeroDuration,
    #[error("{0:?} is not a whole number of seconds; write a time such as 90s or 5m")]
    FractionalSeconds(String),
    #[error("{0:?} is no whole number; write 1234 or 1,234")]
    Integer(String),
    #[error("offsets begin at 0")]
    NegativeOffset,
    #[error("committed offsets belong to a group: --group NAME resumes at them")]
    CommittedOffsets,
    #[error("{0}; or earliest, latest, an offset, or -N")]
    Start(#[source] Box<InputError>),
    #[error("{0}; or an offset")]
    End(#[source] Box<InputError>),
    #[error("the end is an offset without a sign, or a time")]
    RelativeEnd,
}
