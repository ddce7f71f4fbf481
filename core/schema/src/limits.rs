//! Limits on the work that a schema or record can cause. Each limit is well above what real schemas need.

use crate::{CompatibilityFinding, ResolvedReference, SchemaError};

/// The maximum size of one schema's text. For comparison, Confluent Cloud allows 1 MB.
pub const SCHEMA_BYTES_MAX: usize = 4 << 20;
/// The maximum number of schemas that one schema may reference, directly or transitively.
pub const REFERENCES_MAX: usize = 1_000;
/// The maximum total size of the texts that one schema references, directly or transitively.
pub const REFERENCES_BYTES_MAX: usize = 16 << 20;
/// JavaScript's `Number.MAX_SAFE_INTEGER`. Above it, different integers parse to the same double.
pub const SAFE_INTEGER_MAX: u64 = (1 << 53) - 1;
/// The maximum nesting depth of JSON, types and values. A debug build must be able to reach this depth on a 2
/// MB stack.
pub const DEPTH_MAX: usize = 512;
/// The maximum nesting depth of records, arrays and maps in an Avro value.
pub const AVRO_VALUE_DEPTH_MAX: usize = 200;
/// The maximum number of work steps for one parse or comparison. A step costs roughly one map lookup.
pub const STEPS_MAX: u64 = 5_000_000;
/// The maximum number of findings that one comparison reports.
pub const FINDINGS_MAX: usize = 100;
/// The maximum size of a record's JSON form, and of a binary record encoded from JSON.
pub const RECORD_BYTES_MAX: usize = 64 << 20;

/// Returns an error if the schema text or its references exceed the limits on size or count.
pub fn check_sizes(text: &str, references: &[ResolvedReference<'_>]) -> Result<(), SchemaError> {
    if text.len() > SCHEMA_BYTES_MAX {
        let size = text.len();
        return Err(SchemaError::new(format!(
            "the schema has {size} bytes, and the limit is {SCHEMA_BYTES_MAX}"
        )));
    }
    if references.len() > REFERENCES_MAX {
        let count = references.len();
        return Err(SchemaError::new(format!(
            "the schema refers to {count} others, and the limit is {REFERENCES_MAX}"
        )));
    }
    let size: usize = references.iter().map(|reference| reference.text.len()).sum();
    if size > REFERENCES_BYTES_MAX {
        let message =
            format!("the referenced schemas have {size} bytes, and the limit is {REFERENCES_BYTES_MAX}");
        return Err(SchemaError::new(message));
    }
    Ok(())
}

/// The remaining work steps and recursion depth of one operation on untrusted input, such as a parse or
/// comparison.
#[derive(Debug)]
pub struct WorkBudget {
    remaining_steps: u64,
    depth: usize,
    depth_max: usize,
}

/// The error for an operation that has used up its [`WorkBudget`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BudgetExhausted {
    /// The operation exceeded its limit on work steps.
    Steps,
    /// The operation exceeded its limit on recursion depth.
    Depth,
}

impl Default for WorkBudget {
    fn default() -> WorkBudget {
        WorkBudget::new(STEPS_MAX)
    }
}

impl WorkBudget {
    /// Creates a budget of `steps` work steps. The default budget has [`STEPS_MAX`].
    pub fn new(steps: u64) -> WorkBudget {
        WorkBudget { remaining_steps: steps, depth: 0, depth_max: DEPTH_MAX }
    }

    /// Lowers the depth limit from [`DEPTH_MAX`] to `depth_max`, for recursion with large stack frames. Panics
    /// if `depth_max` is larger than [`DEPTH_MAX`].
    pub fn with_depth_max(self, depth_max: usize) -> WorkBudget {
        assert!(depth_max <= DEPTH_MAX, "a depth above DEPTH_MAX could overflow the stack");
        WorkBudget { depth_max, ..self }
    }

    /// Deducts `steps` from the budget, and fails once no steps remain. After one failure, every later call
    /// fails too.
    pub fn spend(&mut self, steps: usize) -> Result<(), BudgetExhausted> {
        self.remaining_steps = self.remaining_steps.saturating_sub(steps as u64);
        if self.remaining_steps == 0 { Err(BudgetExhausted::Steps) } else { Ok(()) }
    }

    /// Deducts one step and enters a nesting level. Fails if no steps remain or the depth limit is reached.
    /// After a successful call, [`WorkBudget::leave`] exits the level.
    pub fn enter(&mut self) -> Result<(), BudgetExhausted> {
        self.spend(1)?;
        if self.depth == self.depth_max {
            return Err(BudgetExhausted::Depth);
        }
        self.depth += 1;
        Ok(())
    }

    /// Exits the nesting level of the matching call to `enter`. Panics if there is no such call.
    pub fn leave(&mut self) {
        assert!(self.depth > 0, "`leave` was called without a matching `enter`");
        self.depth -= 1;
    }
}

impl std::fmt::Display for BudgetExhausted {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            BudgetExhausted::Steps => f.write_str("it takes too many steps"),
            BudgetExhausted::Depth => f.write_str("it nests too many levels deep"),
        }
    }
}

impl From<BudgetExhausted> for SchemaError {
    fn from(exhausted: BudgetExhausted) -> SchemaError {
        SchemaError::new(format!("the schema is too complex: {exhausted}"))
    }
}

impl From<BudgetExhausted> for CompatibilityFinding {
    fn from(exhausted: BudgetExhausted) -> CompatibilityFinding {
        CompatibilityFinding::new(
            "TOO_COMPLEX",
            "",
            format!("the comparison of the schemas was given up, because {exhausted}"),
        )
        .with_remedy("simplify the schema, or set the subject's compatibility to NONE")
    }
}
