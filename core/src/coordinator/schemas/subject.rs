//! Subject names and schema ids. Each belongs to a context, which is a namespace with its own sequence of
//! schema ids.

use std::fmt;
use std::sync::Arc;

/// The maximum combined length of a subject's name and context, in bytes.
pub const SUBJECT_BYTES_MAX: usize = 1024;

/// The prefix of the helper subjects, to which a restore moves conflicting versions. Their names end with the id of
/// their only schema.
pub const HELPER_SUBJECT_PREFIX: &str = "__highwater_restore_id_";

/// A subject name qualified by its context. With an empty name it denotes the context itself, which can also
/// have settings and a mode.
///
/// `orders` and `:.:orders` are the same subject. Record keys use only this normalised form, so a deletion
/// cannot miss an alternative spelling.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Subject {
    /// The name of the subject's context, starting with a dot.
    pub context: Arc<str>,
    /// The subject's name without the context prefix; empty to denote the context itself.
    pub name: Arc<str>,
}

/// The reason why a subject or context name is invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InvalidSubject {
    /// The subject name is empty, so it denotes at most a context.
    Empty,
    /// The name and context together are longer than [`SUBJECT_BYTES_MAX`].
    TooLong,
    /// The name or context contains a control character.
    Control,
    /// The subject name or context has a special meaning in requests: for example, the name is `__GLOBAL` or
    /// `__EMPTY`, starts like a context prefix, or is in the global context.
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
    /// The context of subjects whose names have no context prefix.
    pub const DEFAULT_CONTEXT: &'static str = ".";
    /// The context whose settings and mode all other contexts inherit. It contains no subjects.
    pub const GLOBAL_CONTEXT: &'static str = ".__GLOBAL";

    /// Creates the subject `name` in `context`, without validation.
    pub fn new(context: &str, name: &str) -> Self {
        Self { context: context.into(), name: name.into() }
    }

    /// Parses `:.CONTEXT:NAME`, or an unqualified name in the default context.
    pub fn parse(text: &str) -> Self {
        Self::parse_in(Self::DEFAULT_CONTEXT, text)
    }

    /// Parses `:.CONTEXT:NAME`, or an unqualified name in `context`.
    pub fn parse_in(context: &str, text: &str) -> Self {
        match text.strip_prefix(':').filter(|rest| rest.starts_with('.')) {
            Some(rest) => {
                let (context, name) = rest.split_once(':').unwrap_or((rest, ""));
                Self::new(context, name)
            }
            None => Self::new(context, text),
        }
    }

    /// Whether this value denotes a context rather than a subject.
    pub fn is_context(&self) -> bool {
        self.name.is_empty()
    }

    /// Whether the subject belongs to the default context.
    pub fn is_in_default_context(&self) -> bool {
        &*self.context == Self::DEFAULT_CONTEXT
    }

    /// Returns the value that denotes this subject's context: the same context with an empty name.
    pub fn context_scope(&self) -> Self {
        Self { context: self.context.clone(), name: "".into() }
    }

    /// Checks that this is a valid subject or context on which to set settings or a mode.
    pub fn validate_scope(&self) -> Result<(), InvalidSubject> {
        let Self { context, name } = self;
        let is_global = &**context == Self::GLOBAL_CONTEXT;
        // A name that starts like a context prefix would be parsed back as a different subject.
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

    /// Checks that this is a valid subject under which to register versions. A bare context is not.
    pub fn validate(&self) -> Result<(), InvalidSubject> {
        if self.is_context() {
            return Err(InvalidSubject::Empty);
        }
        self.validate_scope()
    }

    /// Returns the topic whose ACLs govern the subject: `T` for `T-key` and `T-value`, and otherwise the
    /// subject's own name.
    pub fn topic(&self) -> &str {
        let topic = self.name.strip_suffix("-value").or_else(|| self.name.strip_suffix("-key"));
        topic.filter(|topic| !topic.is_empty()).unwrap_or(&self.name)
    }

    /// Returns the schema id with this number in the subject's context.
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

/// A schema id qualified by its context.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SchemaId {
    /// The name of the context to which the id belongs, starting with a dot.
    pub context: Arc<str>,
    /// The numeric schema id that clients embed in their records.
    pub number: i32,
}
