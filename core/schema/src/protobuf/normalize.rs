//! Implements `normalize=true`, which gives all texts and descriptors of one schema the same canonical text.
//! Type names become fully qualified, a descriptor's map entry messages become `map` fields again, and
//! declarations whose order is insignificant are sorted. Messages keep their order, because records refer to
//! them by index.

use std::collections::{BTreeMap, BTreeSet};
use std::mem::take;

use super::ast::{
    EnumDecl, ExtendBlock, ExtensionsStatement, FieldDecl, FieldType, Label, MessageDecl, NumberRange,
    OptionDecl, OptionValue, ProtoError, ProtoFile, ReservedItem, Syntax, TypeName, qualify,
};
use super::types::{TypeTable, ValueType, search_scopes, search_steps};
use super::{print, too_large_error};
use crate::limits::{SCHEMA_BYTES_MAX, WorkBudget};

/// Selects how normalisation treats the proto2 groups in a oneof. Normalisation removes oneofs without fields
/// and sorts the remaining oneofs by their lowest field number, and groups may or may not count as fields for
/// this.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum OneofGroupHandling {
    /// Normalisation removes a oneof that contains only groups, and ignores groups when it sorts oneofs by
    /// field number, as Confluent's registry does.
    Ignored,
    /// Normalisation retains a oneof that contains only groups, and includes groups when it sorts oneofs by
    /// field number, as earlier releases of Highwater did.
    Counted,
}

/// Rewrites `file` into its normalised form. `types` must be the result of linking `file`.
pub(super) fn normalize(
    file: &mut ProtoFile,
    types: &TypeTable,
    group_handling: OneofGroupHandling,
) -> Result<(), ProtoError> {
    let mut normalizer =
        ProtoNormalizer { types, group_handling, generated_bytes: 0, budget: WorkBudget::default() };
    let scope = file.package.clone();
    if file.syntax == Some(Syntax::Proto2) {
        file.syntax = None;
    }
    file.imports.sort();
    file.imports.dedup();
    normalizer.normalize_options(&scope, &mut file.options)?;
    normalizer.normalize_types(&scope, &mut file.messages, &mut file.enums)?;
    normalizer.normalize_extends(&scope, &mut file.extends)?;
    for service in &mut file.services {
        normalizer.normalize_options(&scope, &mut service.options)?;
        for method in &mut service.methods {
            method.request.message = normalizer.full_name(&scope, &method.request.message)?;
            method.response.message = normalizer.full_name(&scope, &method.response.message)?;
            normalizer.normalize_options(&scope, &mut method.options)?;
        }
    }
    Ok(())
}

struct ProtoNormalizer<'a> {
    types: &'a TypeTable,
    group_handling: OneofGroupHandling,
    /// The total length of the names, numbers and copied options generated so far. It is checked against the
    /// schema size limit, because the generated text can be far longer than the text that it replaces.
    generated_bytes: usize,
    budget: WorkBudget,
}

impl ProtoNormalizer<'_> {
    fn charge_output(&mut self, text: String) -> Result<String, ProtoError> {
        self.generated_bytes += text.len();
        if self.generated_bytes > SCHEMA_BYTES_MAX { Err(too_large_error()) } else { Ok(text) }
    }

    fn resolve(&self, scope: &str, name: &str) -> ValueType {
        self.types.resolve(scope, name).expect("the linker has resolved every name of this file")
    }

    fn type_name(&mut self, value_type: ValueType) -> Result<TypeName, ProtoError> {
        if let ValueType::Scalar(scalar) = value_type {
            return Ok(TypeName::Scalar(scalar));
        }
        let name = self.types.name(value_type).expect("only scalars have no name");
        Ok(TypeName::Named(self.charge_output(format!(".{}", name.full))?))
    }

    fn full_name(&mut self, scope: &str, name: &str) -> Result<String, ProtoError> {
        Ok(self.type_name(self.resolve(scope, name))?.text().to_owned())
    }

    fn normalize_types(
        &mut self,
        scope: &str,
        messages: &mut Vec<MessageDecl>,
        enums: &mut [EnumDecl],
    ) -> Result<(), ProtoError> {
        messages.retain(|message| !message.is_map_entry());
        for message in messages {
            self.normalize_message(&qualify(scope, &message.name), message)?;
        }
        for enumeration in enums {
            let scope = qualify(scope, &enumeration.name);
            sort_reserved(&mut enumeration.reserved);
            self.normalize_options(&scope, &mut enumeration.options)?;
            enumeration.values.sort_by(|a, b| (a.number, &a.name).cmp(&(b.number, &b.name)));
            for value in &mut enumeration.values {
                self.normalize_options(&scope, &mut value.options)?;
            }
        }
        Ok(())
    }

    fn normalize_message(&mut self, scope: &str, message: &mut MessageDecl) -> Result<(), ProtoError> {
        sort_reserved(&mut message.reserved);
        self.normalize_options(scope, &mut message.options)?;
        self.normalize_fields(scope, &mut message.fields)?;
        let group_handling = self.group_handling;
        let is_counted =
            |field: &FieldDecl| group_handling == OneofGroupHandling::Counted || !field.is_group();
        message.oneofs.retain(|oneof| oneof.fields.iter().any(is_counted));
        for oneof in &mut message.oneofs {
            self.normalize_options(scope, &mut oneof.options)?;
            self.normalize_fields(scope, &mut oneof.fields)?;
        }
        message.oneofs.sort_by_key(|oneof| {
            oneof.fields.iter().find(|field| is_counted(field)).map(|field| field.number)
        });
        for mut statement in take(&mut message.extensions) {
            self.normalize_options(scope, &mut statement.options)?;
            for range in statement.ranges {
                // Each range gets its own copy of the options, so every copy counts towards the size limit.
                self.charge_output(print::options(&statement.options))?;
                let ranges = vec![NumberRange::new(range.first, range.last())];
                message.extensions.push(ExtensionsStatement { ranges, options: statement.options.clone() });
            }
        }
        message.extensions.sort_by_key(|statement| statement.ranges[0].first);
        self.normalize_extends(scope, &mut message.extends)?;
        self.normalize_types(scope, &mut message.messages, &mut message.enums)
    }

    /// Merges the `extend` blocks that extend the same message, removes empty blocks, and normalises the
    /// fields.
    fn normalize_extends(&mut self, scope: &str, extends: &mut Vec<ExtendBlock>) -> Result<(), ProtoError> {
        let mut index_by_extendee = BTreeMap::new();
        for mut extend in take(extends).into_iter().filter(|extend| !extend.fields.is_empty()) {
            extend.extendee = self.full_name(scope, &extend.extendee)?;
            let index = *index_by_extendee.entry(extend.extendee.clone()).or_insert(extends.len());
            match extends.get_mut(index) {
                Some(earlier) => earlier.fields.append(&mut extend.fields),
                None => extends.push(extend),
            }
        }
        extends.iter_mut().try_for_each(|extend| self.normalize_fields(scope, &mut extend.fields))
    }

    fn normalize_fields(&mut self, scope: &str, fields: &mut [FieldDecl]) -> Result<(), ProtoError> {
        fields.sort_by_key(|field| field.number);
        for field in fields {
            self.normalize_options(scope, &mut field.options)?;
            match &mut field.field_type {
                FieldType::Group(members) => self.normalize_fields(scope, members)?,
                FieldType::Single(TypeName::Scalar(_)) | FieldType::Map(_, TypeName::Scalar(_)) => {}
                FieldType::Map(_, TypeName::Named(name)) => *name = self.full_name(scope, name)?,
                FieldType::Single(TypeName::Named(name)) => {
                    let resolved = self.resolve(scope, name);
                    let entry =
                        self.types.map_entry(resolved).map(|(key, value)| (key.value_type, value.value_type));
                    if let (Some((ValueType::Scalar(key), value)), Some(Label::Repeated)) =
                        (entry, field.label)
                    {
                        field.field_type = FieldType::Map(key, self.type_name(value)?);
                        field.label = None;
                    } else {
                        field.field_type = FieldType::Single(self.type_name(resolved)?);
                    }
                }
            }
        }
        Ok(())
    }

    /// Resolves the extension `name` in `scope`. Returns its fully qualified name and whether it is repeated,
    /// or `None` if it is not declared.
    fn resolve_extension(&mut self, scope: &str, name: &str) -> Result<Option<(String, bool)>, ProtoError> {
        self.budget.spend(search_steps(scope, name))?;
        Ok(search_scopes(scope, name, |full_name| {
            let (_, field) = self.types.extension_named(full_name)?;
            Some((full_name.to_owned(), field.is_repeated()))
        }))
    }

    /// Sorts options by name and normalises their values. A custom option whose declaration is known gets its
    /// fully qualified name and, unless it is repeated, its assignments are merged into one value.
    fn normalize_options(&mut self, scope: &str, options: &mut Vec<OptionDecl>) -> Result<(), ProtoError> {
        let mut by_name: BTreeMap<String, Vec<OptionDecl>> = BTreeMap::new();
        let mut non_repeated = BTreeSet::new();
        for mut option in take(options) {
            if option.is_custom
                && let Some((full_name, is_repeated)) = self.resolve_extension(scope, &option.name)?
            {
                option.value = option.expanded_value();
                option.path.clear();
                option.name = self.charge_output(full_name)?;
                if !is_repeated {
                    non_repeated.insert(option.name.clone());
                }
            }
            by_name.entry(option.name.clone()).or_default().push(option);
        }
        for (name, assignments) in by_name {
            if non_repeated.contains(&name) {
                options.push(merge_options(assignments));
            } else {
                options.extend(assignments);
            }
        }
        for option in options {
            match &mut option.value {
                // A list that is the option's top-level value keeps its brackets, even around a single item.
                OptionValue::List(items) => {
                    items.iter_mut().try_for_each(|item| self.normalize_value(scope, item))?;
                }
                value => self.normalize_value(scope, value)?,
            }
        }
        Ok(())
    }

    fn normalize_value(&mut self, scope: &str, value: &mut OptionValue) -> Result<(), ProtoError> {
        match value {
            OptionValue::Text(_) => {}
            OptionValue::Literal(literal) => {
                if let Some(number) = format_decimal(literal) {
                    *literal = self.charge_output(number)?;
                }
            }
            OptionValue::List(items) => {
                items.iter_mut().try_for_each(|item| self.normalize_value(scope, item))?;
                if items.len() == 1 {
                    *value = items.remove(0);
                }
            }
            OptionValue::Map(entries) => {
                let mut sorted = BTreeMap::new();
                for (mut key, mut value) in take(entries) {
                    if matches!(&value, OptionValue::List(items) if items.is_empty()) {
                        continue;
                    }
                    let extension = key.strip_prefix('[').and_then(|key| key.strip_suffix(']'));
                    if let Some(name) = extension
                        && let Some((full_name, _)) = self.resolve_extension(scope, name)?
                    {
                        key = self.charge_output(format!("[{full_name}]"))?;
                    }
                    self.normalize_value(scope, &mut value)?;
                    sorted.entry(key).or_insert(value);
                }
                entries.extend(sorted);
            }
        }
        Ok(())
    }
}

/// Merges several assignments of the same option into one. Message values are combined, and a key that occurs
/// in several of them gets a list of its distinct values. Any other value replaces the earlier assignments.
/// Panics if `assignments` is empty.
fn merge_options(mut assignments: Vec<OptionDecl>) -> OptionDecl {
    let mut merged = assignments.pop().expect("the option has at least one assignment");
    let OptionValue::Map(last) = &mut merged.value else { return merged };
    let mut maps = vec![take(last)];
    while let Some(OptionDecl { value: OptionValue::Map(entries), .. }) = assignments.pop() {
        maps.push(entries);
    }
    let mut by_key: BTreeMap<String, Vec<OptionValue>> = BTreeMap::new();
    for (key, value) in maps.into_iter().rev().flatten() {
        by_key.entry(key).or_default().push(value);
    }
    for (key, mut values) in by_key {
        if values.len() == 1 {
            last.push((key, values.remove(0)));
        } else {
            let mut seen = BTreeSet::new();
            let items =
                values.into_iter().flat_map(OptionValue::into_items).filter(|item| seen.insert(item.clone()));
            last.push((key, OptionValue::List(items.collect())));
        }
    }
    merged
}

/// Splits `reserved` statements so that each contains one range or name, and sorts them: first the ranges by
/// number, then the names.
fn sort_reserved(statements: &mut Vec<Vec<ReservedItem>>) {
    let mut all: Vec<_> = take(statements).into_iter().flatten().collect();
    all.sort_by_cached_key(|reserved| match reserved {
        ReservedItem::Numbers(range) => (range.first, print::range(*range)),
        ReservedItem::Name(name) => (i32::MAX, name.clone()),
    });
    statements.extend(all.into_iter().map(|reserved| match reserved {
        ReservedItem::Numbers(range) => {
            vec![ReservedItem::Numbers(NumberRange::new(range.first, range.last()))]
        }
        name @ ReservedItem::Name(_) => vec![name],
    }));
}

/// Formats a numeric literal as Confluent does with Java's `DecimalFormat`: without an exponent, and with at
/// most three decimal places. Converts hexadecimal and octal integers to decimal. Returns `None` unless
/// `literal` is a finite number that starts with a digit, after an optional minus sign. An integer must also
/// fit in 128 bits.
fn format_decimal(literal: &str) -> Option<String> {
    let (sign, digits) = literal.strip_prefix('-').map_or(("", literal), |digits| ("-", digits));
    if !digits.starts_with(|first: char| first.is_ascii_digit()) {
        return None;
    }
    if let Some(hex) = digits.strip_prefix("0x").or(digits.strip_prefix("0X")) {
        return Some(format!("{sign}{}", u128::from_str_radix(hex, 16).ok()?));
    }
    if digits.bytes().all(|digit| digit.is_ascii_digit()) {
        let radix = if digits.starts_with('0') { 8 } else { 10 };
        return Some(format!("{sign}{}", u128::from_str_radix(digits, radix).ok()?));
    }
    let digits = digits.strip_suffix(['f', 'F']).unwrap_or(digits);
    let mut number = digits.parse::<f64>().ok().filter(|number| number.is_finite())?;
    // Java parses the number as a float if the float has the same digits, and then prints the float's exact
    // value.
    let float = number as f32;
    if float.to_string() == number.to_string() {
        number = float.into();
    }
    if number.fract() == 0.0 {
        return Some(format!("{sign}{number}"));
    }
    let rounded = format!("{sign}{number:.3}");
    Some(rounded.trim_end_matches('0').trim_end_matches('.').to_owned())
}
