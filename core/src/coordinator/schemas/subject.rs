//! The names of subjects and schemas. Each belongs to a context, which has ids of its own.

use std::fmt;
use std::sync::Arc;

/// The longest name of a subject, with its context.
pub const SUBJECT_BYTES_MAX: usize = 1024;

/// A subject in its context. With an empty name it stands for the context itself, which has settings and a mode, too.
///
/// `orders` and `:.:orders` are one subject. Keys are written from this form only, so a deletion cannot miss a second spelling.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Subject {
    /// Begins with a dot.
    pub context: Arc<str>,
    /// Without the context.
    pub name: Arc<str>,
}

/// Why nothing can be stored under a name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InvalidSubject {
    /// It names a context at most.
    Empty,
    /// It is longer than [`SUBJECT_BYTES_MAX`].
    TooLong,
    /// It has a control character.
    Control,
    /// It has another meaning in requests.
    Reserved,
}

impl fmt::Display for InvalidSubject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Empty => f.write_str("it is empty"),
            Self::TooLong => write!(f, "it has more than {SUBJECT_BYTES_MAX} bytes"),
            Self::Control => f.write_str("it has a control character"),
            Self::Reserved => f.write_str("it is reserved"),
        }
    }
}

impl Subject {
    /// The context of names that have none.
    pub const DEFAULT_CONTEXT: &'static str = ".";
    /// The context whose settings and mode hold for all contexts. It has no subjects.
    pub const GLOBAL_CONTEXT: &'static str = ".__GLOBAL";

    /// The subject `name` of a context.
    pub fn new(context: &str, name: &str) -> Self {
        Self { context: context.into(), name: name.into() }
    }

    /// Reads `:.CONTEXT:NAME`, or a name of the default context.
    pub fn parse(text: &str) -> Self {
        Self::parse_in(Self::DEFAULT_CONTEXT, text)
    }

    /// Reads `:.CONTEXT:NAME`, or a name of `context`.
    pub fn parse_in(context: &str, text: &str) -> Self {
        match text.strip_prefix(':').filter(|rest| rest.starts_with('.')) {
            Some(rest) => {
                let (context, name) = rest.split_once(':').unwrap_or((rest, ""));
                Self::new(context, name)
            }
            None => Self::new(context, text),
        }
    }

    /// Whether it stands for a whole context.
    pub fn is_context(&self) -> bool {
        self.name.is_empty()
    }

    /// Whether it is in the default context.
    pub fn is_in_default_context(&self) -> bool {
        &*self.context == Self::DEFAULT_CONTEXT
    }

    /// The name of its context as a whole.
    pub fn whole_context(&self) -> Self {
        Self { context: self.context.clone(), name: "".into() }
    }

    /// Whether it may have settings and a mode.
    pub fn validate_scope(&self) -> Result<(), InvalidSubject> {
        let Self { context, name } = self;
        let is_global = &**context == Self::GLOBAL_CONTEXT;
        // A name that begins as a context does would be read back as another subject.
        let looks_qualified = name.starts_with(":.") || name.starts_with(":*:") || context.contains(':');
        if context.len() + name.len() > SUBJECT_BYTES_MAX {
            Err(InvalidSubject::TooLong)
        } else if context.chars().chain(name.chars()).any(char::is_control) {
            Err(InvalidSubject::Control)
        } else if looks_qualified
            || matches!(&**name, "__GLOBAL" | "__EMPTY")
            || (is_global && !name.is_empty())
        {
            Err(InvalidSubject::Reserved)
        } else {
            Ok(())
        }
    }

    /// Whether it may have versions.
    pub fn validate(&self) -> Result<(), InvalidSubject> {
        if self.is_context() {
            return Err(InvalidSubject::Empty);
        }
        self.validate_scope()
    }

    /// The topic whose rights it has: `T` for `T-key` and `T-value`, and otherwise its own name.
    pub fn topic(&self) -> &str {
        let topic = self.name.strip_suffix("-value").or_else(|| self.name.strip_suffix("-key"));
        topic.filter(|topic| !topic.is_empty()).unwrap_or(&self.name)
    }

    /// An id of its context.
    pub fn id(&self, number: i32) -> SchemaId {
        SchemaId { context: self.context.clone(), number }
    }
}

impl fmt::Display for Subject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !self.is_in_default_context() {
            write!(f, ":{}:", self.context)?;
        }
        f.write_str(&self.name)
    }
}

/// A schema's id in its context.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SchemaId {
    /// Begins with a dot.
    pub context: Arc<str>,
    /// What records carry.
    pub number: i32,
}
