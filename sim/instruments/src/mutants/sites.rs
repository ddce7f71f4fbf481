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
    /// The mutant's identifier: a hash of its file, function and mutation. It stays the same when other code
    /// moves.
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
    change: Change,
}

#[derive(Clone, Debug)]
enum Change {
    /// An operand of `&&` or `||` always evaluates to `neutral`, so the other operands alone decide the
    /// condition.
    PartLost { neutral: bool },
    /// A comparison gives the opposite result for equal values, as if `<` were `<=`. `switch` names the
    /// function in `switch.rs` that replaces the operator.
    Boundary { operator: Range<usize>, switch: &'static str },
    /// A call or an assignment statement is not executed.
    LeftOut,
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
    let mut finder = Finder { file, source, function: None, found: Vec::new() };
    finder.visit_file(&syn::parse_file(source)?);
    Ok(finder.found)
}

/// Returns `source` with the given mutants inserted, each guarded by the switch with the given number.
pub(super) fn plant(source: &str, mutants: &[(usize, &Mutant)]) -> String {
    // Mutants can be nested. At the same position, inner mutants close first and outer mutants open first.
    let mut edits: Vec<(Range<usize>, isize, String)> = Vec::new();
    for (number, mutant) in mutants {
        let Range { start, end } = mutant.bytes;
        let (before, after) = match &mutant.change {
            Change::PartLost { neutral } => (format!("crate::switch::part({number}, {neutral}, "), ")"),
            Change::Boundary { operator, switch } => {
                edits.push((operator.clone(), 0, "), &(".to_owned()));
                (format!("crate::switch::{switch}({number}, &("), "))")
            }
            Change::LeftOut => (format!("if crate::switch::is_kept({number}) {{ "), " }"),
        };
        // When a comparison is also an operand of `&&` or `||`, the operand mutant encloses the comparison
        // mutant.
        let is_part = matches!(mutant.change, Change::PartLost { .. });
        let width = 2 * mutant.bytes.len().cast_signed() + isize::from(is_part);
        edits.push((start..start, isize::MAX - width, before));
        edits.push((end..end, isize::MIN + width, after.to_owned()));
    }
    edits.sort_by_key(|(bytes, order, _)| (bytes.start, *order));
    let mut planted = String::new();
    let mut copied = 0;
    for (bytes, _, text) in edits {
        planted += &source[copied..bytes.start];
        planted += &text;
        copied = bytes.end;
    }
    planted + &source[copied..]
}

struct Finder<'a> {
    file: &'a str,
    source: &'a str,
    /// The name and line range of the function that is being visited, or `None` outside functions.
    function: Option<(String, RangeInclusive<usize>)>,
    found: Vec<Mutant>,
}

impl Finder<'_> {
    /// Returns the source text of `span`, collapsed to one line.
    fn text(&self, span: Span) -> String {
        self.source[span.byte_range()].split_whitespace().collect::<Vec<_>>().join(" ")
    }

    fn add(&mut self, span: Span, change: Change, description: String) {
        let Some((function, function_lines)) = self.function.clone() else { return };
        let twins = self.found.iter().filter(|other| other.description == description).count();
        let identity = format!("{} {function} {description} {twins}", self.file);
        self.found.push(Mutant {
            name: format!("{:010x}", hash(identity.bytes()) >> 24),
            file: self.file.to_owned(),
            line: span.start().line,
            description,
            function_lines,
            bytes: span.byte_range(),
            change,
        });
    }

    fn visit_function(&mut self, attributes: &[Attribute], signature: &Signature, body: &Block) {
        let name = signature.ident.to_string();
        // A `const fn` cannot call a switch function.
        if is_for_tests(attributes) || is_check(&name) || signature.constness.is_some() {
            return;
        }
        let lines = signature.span().start().line..=body.span().end().line;
        let outer = self.function.replace((name, lines));
        self.visit_block(body);
        self.function = outer;
    }

    fn add_lost_parts(&mut self, condition: &ExprBinary, neutral: bool) {
        for part in [&*condition.left, &*condition.right] {
            // `a && b && c` has three operands, and `a && b` is not one of them. A `let` operand cannot be
            // dropped, because it binds names.
            let is_chain = matches!(part, Expr::Binary(inner) if neutral_value(inner.op) == Some(neutral));
            if !is_chain && !matches!(part, Expr::Let(_)) {
                let operator = self.text(condition.op.span());
                let description = format!("the condition loses `{operator} {}`", self.text(part.span()));
                self.add(part.span(), Change::PartLost { neutral }, description);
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
fn is_check(function: &str) -> bool {
    function.starts_with("assert") || function.starts_with("audit")
}

fn is_for_tests(attributes: &[Attribute]) -> bool {
    let is_test = |list: &syn::MetaList| list.path.is_ident("cfg") && list.tokens.to_string() == "test";
    attributes.iter().any(|attribute| attribute.meta.require_list().is_ok_and(is_test))
}

/// Whether a statement that consists of this expression is a call or an assignment, which a mutant may skip.
fn can_be_left_out(expression: &Expr) -> bool {
    match expression {
        Expr::MethodCall(call) => !is_check(&call.method.to_string()),
        Expr::Try(attempt) => can_be_left_out(&attempt.expr),
        // As a statement, a binary expression is an assignment such as `+=`.
        Expr::Call(_) | Expr::Assign(_) | Expr::Binary(_) => true,
        _ => false,
    }
}

impl Visit<'_> for Finder<'_> {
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
            && can_be_left_out(expression)
        {
            let description = format!("`{}` is left out", self.text(expression.span()));
            self.add(statement.span(), Change::LeftOut, description);
        }
        visit::visit_stmt(self, statement);
    }

    fn visit_expr_binary(&mut self, binary: &ExprBinary) {
        if let Some(neutral) = neutral_value(binary.op) {
            self.add_lost_parts(binary, neutral);
        }
        let boundary = match binary.op {
            BinOp::Lt(_) => Some(("less", "<=")),
            BinOp::Le(_) => Some(("at_most", "<")),
            BinOp::Gt(_) => Some(("greater", ">=")),
            BinOp::Ge(_) => Some(("at_least", ">")),
            _ => None,
        };
        if let Some((switch, wrong)) = boundary {
            let description = format!("`{}` compares with `{wrong}`", self.text(binary.span()));
            let change = Change::Boundary { operator: binary.op.span().byte_range(), switch };
            self.add(binary.span(), change, description);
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
    fn parts_boundaries_calls_and_assignments_are_found() {
        let source =
            "fn f() {\n if let Some(x) = y && a && x >= 3 {\n self.n += 1;\n check(x)?;\n return;\n }\n}";
        let found: Vec<_> =
            mutants(source).iter().map(|one| format!("{} {}", one.line, one.description)).collect();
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
    fn mutants_inside_of_each_other_are_planted_together() {
        let source = "// ä\nfn f() { x = a < b || c; }";
        let found = mutants(source);
        let numbered: Vec<_> = found.iter().enumerate().collect();
        assert_eq!(
            plant(source, &numbered).replace("crate::switch::", ""),
            "// ä\nfn f() { if is_kept(0) { x = part(1, false, less(3, &(a ), &( b))) || part(2, false, c); } }"
        );
    }

    #[test]
    fn a_name_survives_a_move_and_tells_twins_apart() {
        let names = |source| mutants(source).into_iter().map(|mutant| mutant.name).collect::<Vec<_>>();
        let before = names("fn f() { g(); g(); }");
        assert_ne!(before[0], before[1]);
        assert_eq!(before, names("fn e() { h(); }\nfn f() {\n g();\n g();\n}")[1..]);
    }
}
