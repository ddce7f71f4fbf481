//! Finds the sites in a source file at which a small bug (a mutant) can be introduced, and inserts chosen
//! mutants into the source.
//!
//! Insertion preserves line numbers, so compiler errors and panics refer to the right lines of the original
//! file.

use proc_macro2::Span;
use std::ops::{Range, RangeInclusive};
use syn::spanned::Spanned;
use syn::visit::{self, Visit};
use syn::{Attribute, BinOp, Block, Expr, ExprBinary, Signature, Stmt};

/// A small bug that can be introduced at one site in a source file.
#[derive(Clone, Debug)]
pub(super) struct Mutant {
    /// The mutant's identifier: a hash of its file, function and mutation, and of the number of identical
    /// mutations earlier in the file. It does not depend on line numbers.
    pub(super) name: String,
    /// The path of the source file, relative to the workspace root.
    pub(super) file: String,
    pub(super) line: usize,
    /// A human-readable description of the mutation.
    pub(super) description: String,
    /// The line range of the enclosing function.
    pub(super) function_lines: RangeInclusive<usize>,
    /// The byte range of the mutated expression or statement in the source file.
    bytes: Range<usize>,
    mutation: Mutation,
}

#[derive(Clone, Debug)]
enum Mutation {
    /// An operand of `&&` or `||` always evaluates to `neutral`, so the other operands alone decide the
    /// condition.
    DropOperand { neutral: bool },
    /// A comparison gives the opposite result for equal values, as if `<` were `<=`. `switch` names the
    /// function in `switch.rs` that replaces the operator.
    ShiftBoundary { operator: Range<usize>, switch: &'static str },
    /// A call or an assignment statement is not executed.
    SkipStatement,
}

/// Computes FNV-1a with a final mixing step. The standard library's hashers are unsuitable, because their
/// output may change between Rust releases.
pub(super) fn hash(bytes: impl IntoIterator<Item = u8>) -> u64 {
    let add = |hash: u64, byte: u8| (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3);
    let hash = bytes.into_iter().fold(0xcbf2_9ce4_8422_2325, add);
    let hash = (hash ^ (hash >> 32)).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    hash ^ (hash >> 32)
}

/// Parses a source file and returns all of its possible mutants.
pub(super) fn find(file: &str, source: &str) -> syn::Result<Vec<Mutant>> {
    let mut finder = MutantFinder { file, source, function: None, mutants: Vec::new() };
    finder.visit_file(&syn::parse_file(source)?);
    Ok(finder.mutants)
}

/// Returns `source` with the given mutants inserted. Each is paired with a number, and is wrapped in a call to
/// `switch.rs` so that it takes effect only when `HIGHWATER_MUTANT` lists that number.
pub(super) fn insert_mutants(source: &str, mutants: &[(usize, &Mutant)]) -> String {
    // Mutants can be nested. At the same position, inner mutants close first and outer mutants open first.
    let mut edits: Vec<(Range<usize>, isize, String)> = Vec::new();
    for (number, mutant) in mutants {
        let Range { start, end } = mutant.bytes;
        let (before, after) = match &mutant.mutation {
            Mutation::DropOperand { neutral } => {
                (format!("crate::switch::operand({number}, {neutral}, "), ")")
            }
            Mutation::ShiftBoundary { operator, switch } => {
                edits.push((operator.clone(), 0, "), &(".to_owned()));
                (format!("crate::switch::{switch}({number}, &("), "))")
            }
            Mutation::SkipStatement => {
                (format!("if crate::switch::should_run_statement({number}) {{ "), " }")
            }
        };
        // When a comparison is also an operand of `&&` or `||`, the operand mutant encloses the comparison
        // mutant.
        let is_operand = matches!(mutant.mutation, Mutation::DropOperand { .. });
        let width = 2 * mutant.bytes.len().cast_signed() + isize::from(is_operand);
        edits.push((start..start, isize::MAX - width, before));
        edits.push((end..end, isize::MIN + width, after.to_owned()));
    }
    edits.sort_by_key(|(bytes, order, _)| (bytes.start, *order));
    let mut mutated = String::new();
    let mut copied = 0;
    for (bytes, _, text) in edits {
        mutated += &source[copied..bytes.start];
        mutated += &text;
        copied = bytes.end;
    }
    mutated + &source[copied..]
}

struct MutantFinder<'a> {
    file: &'a str,
    source: &'a str,
    /// The name and line range of the function that is being visited, or `None` outside functions.
    function: Option<(String, RangeInclusive<usize>)>,
    mutants: Vec<Mutant>,
}

impl MutantFinder<'_> {
    /// Returns the source text of `span`, collapsed to one line.
    fn text(&self, span: Span) -> String {
        self.source[span.byte_range()].split_whitespace().collect::<Vec<_>>().join(" ")
    }

    fn add(&mut self, span: Span, mutation: Mutation, description: String) {
        let Some((function, function_lines)) = self.function.clone() else { return };
        let duplicates = self.mutants.iter().filter(|other| other.description == description).count();
        let identity = format!("{} {function} {description} {duplicates}", self.file);
        self.mutants.push(Mutant {
            name: format!("{:010x}", hash(identity.bytes()) >> 24),
            file: self.file.to_owned(),
            line: span.start().line,
            description,
            function_lines,
            bytes: span.byte_range(),
            mutation,
        });
    }

    fn visit_function(&mut self, attributes: &[Attribute], signature: &Signature, body: &Block) {
        let name = signature.ident.to_string();
        // A `const fn` cannot call a switch function.
        if is_for_tests(attributes) || is_assertion(&name) || signature.constness.is_some() {
            return;
        }
        let lines = signature.span().start().line..=body.span().end().line;
        let outer = self.function.replace((name, lines));
        self.visit_block(body);
        self.function = outer;
    }

    fn add_operand_mutants(&mut self, condition: &ExprBinary, neutral: bool) {
        for operand in [&*condition.left, &*condition.right] {
            // `a && b && c` has three operands, and `a && b` is not one of them. A `let` operand cannot be
            // dropped, because it binds names.
            let is_chain = matches!(operand, Expr::Binary(inner) if neutral_value(inner.op) == Some(neutral));
            if !is_chain && !matches!(operand, Expr::Let(_)) {
                let operator = self.text(condition.op.span());
                let description = format!("the condition loses `{operator} {}`", self.text(operand.span()));
                self.add(operand.span(), Mutation::DropOperand { neutral }, description);
            }
        }
    }
}

/// Returns the identity value of a logical operator: `true` for `&&` and `false` for `||`. Returns `None` for
/// other operators.
const fn neutral_value(operator: BinOp) -> Option<bool> {
    match operator {
        BinOp::And(_) => Some(true),
        BinOp::Or(_) => Some(false),
        _ => None,
    }
}

/// Whether the function name denotes an assertion or an audit. Such functions only check the code, so they are
/// not mutated.
fn is_assertion(function: &str) -> bool {
    function.starts_with("assert") || function.starts_with("audit")
}

fn is_for_tests(attributes: &[Attribute]) -> bool {
    let is_test = |list: &syn::MetaList| list.path.is_ident("cfg") && list.tokens.to_string() == "test";
    attributes.iter().any(|attribute| attribute.meta.require_list().is_ok_and(is_test))
}

/// Whether a mutant may skip a statement that consists of this expression. This holds for calls and
/// assignments, also with `?`, except for calls of methods whose name starts with `assert` or `audit`.
fn can_be_skipped(expression: &Expr) -> bool {
    match expression {
        Expr::MethodCall(call) => !is_assertion(&call.method.to_string()),
        Expr::Try(attempt) => can_be_skipped(&attempt.expr),
        // As a statement, a binary expression is an assignment such as `+=`.
        Expr::Call(_) | Expr::Assign(_) | Expr::Binary(_) => true,
        _ => false,
    }
}

impl Visit<'_> for MutantFinder<'_> {
    fn visit_item_mod(&mut self, module: &syn::ItemMod) {
        if !is_for_tests(&module.attrs) {
            visit::visit_item_mod(self, module);
        }
    }

    fn visit_item_impl(&mut self, block: &syn::ItemImpl) {
        if !is_for_tests(&block.attrs) {
            visit::visit_item_impl(self, block);
        }
    }

    fn visit_item_fn(&mut self, function: &syn::ItemFn) {
        self.visit_function(&function.attrs, &function.sig, &function.block);
    }

    fn visit_impl_item_fn(&mut self, function: &syn::ImplItemFn) {
        self.visit_function(&function.attrs, &function.sig, &function.block);
    }

    fn visit_trait_item_fn(&mut self, function: &syn::TraitItemFn) {
        if let Some(body) = &function.default {
            self.visit_function(&function.attrs, &function.sig, body);
        }
    }

    fn visit_stmt(&mut self, statement: &Stmt) {
        if let Stmt::Expr(expression, Some(_)) = statement
            && can_be_skipped(expression)
        {
            let description = format!("`{}` is left out", self.text(expression.span()));
            self.add(statement.span(), Mutation::SkipStatement, description);
        }
        visit::visit_stmt(self, statement);
    }

    fn visit_expr_binary(&mut self, binary: &ExprBinary) {
        if let Some(neutral) = neutral_value(binary.op) {
            self.add_operand_mutants(binary, neutral);
        }
        let boundary = match binary.op {
            BinOp::Lt(_) => Some(("less", "<=")),
            BinOp::Le(_) => Some(("at_most", "<")),
            BinOp::Gt(_) => Some(("greater", ">=")),
            BinOp::Ge(_) => Some(("at_least", ">")),
            _ => None,
        };
        if let Some((switch, mutated_operator)) = boundary {
            let description = format!("`{}` compares with `{mutated_operator}`", self.text(binary.span()));
            let mutation = Mutation::ShiftBoundary { operator: binary.op.span().byte_range(), switch };
            self.add(binary.span(), mutation, description);
        }
        visit::visit_expr_binary(self, binary);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mutants(source: &str) -> Vec<Mutant> {
        find("a.rs", source).expect("the source parses")
    }

    #[test]
    fn finds_operands_boundaries_calls_and_assignments() {
        let source =
            "fn f() {\n if let Some(x) = y && a && x >= 3 {\n self.n += 1;\n check(x)?;\n return;\n }\n}";
        let found: Vec<_> =
            mutants(source).iter().map(|mutant| format!("{} {}", mutant.line, mutant.description)).collect();
        let expected = [
            "2 the condition loses `&& x >= 3`",
            "2 the condition loses `&& a`",
            "2 `x >= 3` compares with `>`",
            "3 `self.n += 1` is left out",
            "4 `check(x)?` is left out",
        ];
        assert_eq!(found, expected);
    }

    #[test]
    fn tests_assertions_and_constants_have_no_mutants() {
        let source =
            "#[cfg(test)] mod tests { fn f() { g(); } } fn assert_sound() { g(); } const C: bool = 1 < 2;
                      const fn c() -> bool { 1 < 2 } fn f() { self.assert_held(); assert!(1 < 2); }";
        assert_eq!(mutants(source).len(), 0);
    }

    #[test]
    fn nested_mutants_are_inserted_together() {
        let source = "// ä\nfn f() { x = a < b || c; }";
        let found = mutants(source);
        let numbered: Vec<_> = found.iter().enumerate().collect();
        assert_eq!(
            insert_mutants(source, &numbered).replace("crate::switch::", ""),
            "// ä\nfn f() { if should_run_statement(0) { x = operand(1, false, less(3, &(a ), &( b))) \
             || operand(2, false, c); } }"
        );
    }

    #[test]
    fn name_is_stable_when_code_moves_and_differs_between_duplicates() {
        let names = |source| mutants(source).into_iter().map(|mutant| mutant.name).collect::<Vec<_>>();
        let before = names("fn f() { g(); g(); }");
        assert_ne!(before[0], before[1]);
        assert_eq!(before, names("fn e() { h(); }\nfn f() {\n g();\n g();\n}")[1..]);
    }
}
