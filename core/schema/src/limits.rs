//! Bounds on the work that a schema or a record can cause. Each lies well above what real schemas need.

use crate::{Finding, Invalid, Source};

/// The size of one schema's text. Confluent Cloud allows 1 MB.
pub const SCHEMA_BYTES_MAX: usize = 4 << 20;
/// How many schemas one schema refers to, directly or not.
pub const REFERENCES_MAX: usize = 1_000;
/// The size of all those together.
pub const REFERENCES_BYTES_MAX: usize = 16 << 20;
/// How deeply JSON, types and values nest. A debug build must reach this depth on a stack of 2 MB.
pub const DEPTH_MAX: usize = 512;
/// How deeply the records, arrays and maps of an Avro value nest.
pub const AVRO_VALUE_DEPTH_MAX: usize = 200;
/// The steps of one parse or comparison. A step is about one lookup in a map.
pub const STEPS_MAX: u64 = 5_000_000;
/// How many findings one comparison lists.
pub const FINDINGS_MAX: usize = 100;
/// The size of a record as JSON, and of a record that is encoded from JSON.
pub const RECORD_BYTES_MAX: usize = 64 << 20;

/// Refuses texts that are too large to parse.
pub fn check_sizes(text: &str, references: &[Source<'_>]) -> Result<(), Invalid> {
    if text.len() > SCHEMA_BYTES_MAX {
        let size = text.len();
        return Err(Invalid::new(format!(
            "the schema has {size} bytes, and the limit is {SCHEMA_BYTES_MAX}"
        )));
    }
    if references.len() > REFERENCES_MAX {
        let count = references.len();
        return Err(Invalid::new(format!(
            "the schema refers to {count} others, and the limit is {REFERENCES_MAX}"
        )));
    }
    let size: usize = references.iter().map(|source| source.text.len()).sum();
    if size > REFERENCES_BYTES_MAX {
        let message =
            format!("the referenced schemas have {size} bytes, and the limit is {REFERENCES_BYTES_MAX}");
        return Err(Invalid::new(message));
    }
    Ok(())
}

/// The work that one operation may still do.
#[derive(Debug)]
pub struct Budget {
    steps_left: u64,
    depth: usize,
    depth_max: usize,
}

/// An operation has used up its [`Budget`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Exhausted {
    /// It took too many steps.
    Steps,
    /// It went too deep.
    Depth,
}

impl Default for Budget {
    fn default() -> Budget {
        Budget::new(STEPS_MAX)
    }
}

impl Budget {
    /// A budget of so many steps. The default has [`STEPS_MAX`].
    pub fn new(steps: u64) -> Budget {
        Budget { steps_left: steps, depth: 0, depth_max: DEPTH_MAX }
    }

    /// Allows fewer levels than [`DEPTH_MAX`], for a recursion with large frames.
    pub fn with_depth_max(self, depth_max: usize) -> Budget {
        assert!(depth_max <= DEPTH_MAX, "the stack has room for no more");
        Budget { depth_max, ..self }
    }

    /// Pays for work. After one failure, every later call fails too.
    pub fn spend(&mut self, steps: usize) -> Result<(), Exhausted> {
        self.steps_left = self.steps_left.saturating_sub(steps as u64);
        if self.steps_left == 0 { Err(Exhausted::Steps) } else { Ok(()) }
    }

    /// Pays one step and goes one level down. If this succeeds, [`Budget::leave`] undoes the level.
    pub fn enter(&mut self) -> Result<(), Exhausted> {
        self.spend(1)?;
        if self.depth == self.depth_max {
            return Err(Exhausted::Depth);
        }
        self.depth += 1;
        Ok(())
    }

    /// Goes one level up.
    pub fn leave(&mut self) {
        assert!(self.depth > 0, "every leave follows an enter");
        self.depth -= 1;
    }
}

impl std::fmt::Display for Exhausted {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Exhausted::Steps => f.write_str("it takes too many steps"),
            Exhausted::Depth => f.write_str("it nests too many levels deep"),
        }
    }
}

impl From<Exhausted> for Invalid {
    fn from(exhausted: Exhausted) -> Invalid {
        Invalid::new(format!("the schema is too complex: {exhausted}"))
    }
}

impl From<Exhausted> for Finding {
    fn from(exhausted: Exhausted) -> Finding {
        Finding::new(
            "TOO_COMPLEX",
            "",
            format!("the comparison of the schemas was given up, because {exhausted}"),
        )
        .with_cure("simplify the schema, or set the subject's compatibility to NONE")
    }
}
