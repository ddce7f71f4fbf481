//! A reference model of Avro for the property tests: random types and values, a writer, and schema resolution.
//! It shares no code with the crate under test.

use crate::random::Random;

const PRIMITIVES: [&str; 8] = ["null", "boolean", "int", "long", "float", "double", "bytes", "string"];
const NAMES: [&str; 5] = ["a", "b", "c", "d", "e"];

/// An Avro type in the reference model. A named type has a random number as its name.
#[derive(Clone, Debug)]
pub(super) enum Type {
    Primitive(&'static str),
    /// A logical type: the name of the underlying primitive, then the schema text that follows the
    /// `logicalType` key.
    Logical(&'static str, &'static str),
    Array(Box<Type>),
    Map(Box<Type>),
    Union(Vec<Type>),
    Fixed {
        name: u64,
        size: usize,
    },
    Enum {
        name: u64,
        symbols: usize,
        has_default: bool,
    },
    Record {
        name: u64,
        fields: Vec<Field>,
    },
}

#[derive(Clone, Debug)]
pub(super) struct Field {
    name: &'static str,
    of: Type,
    has_default: bool,
}

/// The choices that the writer made for one value (enum symbols, union branches, elements), which determine
/// whether a reader can resolve the value.
pub(super) enum Datum {
    Leaf,
    Symbol(usize),
    Branch(usize, Box<Datum>),
    Parts(Vec<Datum>),
}

impl Type {
    pub(super) fn random(random: &mut Random, depth: usize) -> Type {
        let name = random.bits();
        match random.below(if depth == 0 { 5 } else { 12 }) {
            0 | 1 => Type::Primitive(random.pick(&PRIMITIVES)),
            2 => {
                let (base, attributes) = random.pick(&[
                    ("int", "'date'"),
                    ("int", "'time-millis'"),
                    ("long", "'time-micros'"),
                    ("long", "'timestamp-millis'"),
                    ("long", "'timestamp-nanos'"),
                    ("long", "'local-timestamp-micros'"),
                    ("bytes", "'decimal','precision':38,'scale':9"),
                ]);
                Type::Logical(base, attributes)
            }
            3 => Type::Fixed { name, size: random.below(3) },
            4 => Type::Enum { name, symbols: 1 + random.below(4), has_default: random.one_in(3) },
            5 => Type::Array(Box::new(Type::random(random, depth - 1))),
            6 => Type::Map(Box::new(Type::random(random, depth - 1))),
            7 | 8 => Type::union((0..=random.below(3)).map(|_| Type::random(random, depth - 1)).collect()),
            _ => {
                let names = &NAMES[random.below(2)..2 + random.below(3)];
                let field = |&name| Field {
                    name,
                    of: Type::random(random, depth - 1),
                    has_default: random.one_in(4),
                };
                Type::Record { name, fields: names.iter().map(field).collect() }
            }
        }
    }

    /// Builds a valid union from `candidates`: flattens nested unions and drops branches whose type name is
    /// already present.
    fn union(candidates: Vec<Type>) -> Type {
        let mut branches: Vec<Type> = Vec::new();
        for candidate in candidates {
            for branch in if let Type::Union(inner) = candidate { inner } else { vec![candidate] } {
                if branches.iter().all(|other| other.name() != branch.name()) {
                    branches.push(branch);
                }
            }
        }
        Type::Union(branches)
    }

    fn name(&self) -> String {
        match self {
            Type::Primitive(name) | Type::Logical(name, _) => (*name).to_owned(),
            Type::Array(_) => "array".to_owned(),
            Type::Map(_) => "map".to_owned(),
            Type::Union(_) => "union".to_owned(),
            Type::Fixed { name, .. } | Type::Enum { name, .. } | Type::Record { name, .. } => {
                format!("T{name}")
            }
        }
    }

    /// Returns this type with one random mutation, at the top level or nested inside.
    pub(super) fn changed(mut self, random: &mut Random) -> Type {
        match (&mut self, random.below(8)) {
            (_, 0) => return Type::random(random, 1),
            (_, 1) => return Type::union(vec![Type::random(random, 0), self]),
            (Type::Primitive(_) | Type::Logical(..), _) => {
                return Type::Primitive(random.pick(&PRIMITIVES[2..]));
            }
            (Type::Fixed { name, .. } | Type::Enum { name, .. } | Type::Record { name, .. }, 2) => {
                *name = random.bits();
            }
            (Type::Fixed { size, .. }, _) => *size = random.below(3),
            (Type::Enum { symbols, .. }, _) => *symbols = 1 + random.below(4),
            (Type::Array(inner) | Type::Map(inner), _) => **inner = inner.clone().changed(random),
            (Type::Union(branches), _) => {
                let branch = branches.swap_remove(random.below(branches.len()));
                branches.push(branch.changed(random));
                return Type::union(branches.clone());
            }
            (Type::Record { fields, .. }, _) => {
                let name = random.pick(&NAMES);
                match fields.iter_mut().find(|field| field.name == name) {
                    Some(field) => field.of = field.of.clone().changed(random),
                    None => fields.push(Field {
                        name,
                        of: Type::random(random, 0),
                        has_default: random.one_in(2),
                    }),
                }
            }
        }
        self
    }

    pub(super) fn text(&self) -> String {
        let name = self.name();
        let listed = |items: Vec<String>| items.join(", ");
        match self {
            Type::Primitive(_) => format!("{{'type': '{name}'}}"),
            Type::Logical(_, attributes) => format!("{{'logicalType': {attributes}, 'type': '{name}'}}"),
            Type::Array(items) => format!("{{'items': {}, 'type': 'array'}}", items.text()),
            Type::Map(values) => format!("{{'type': 'map', 'values': {}}}", values.text()),
            Type::Union(branches) => format!("[{}]", listed(branches.iter().map(Type::text).collect())),
            Type::Fixed { size, .. } => format!("{{'size': {size}, 'type': 'fixed', 'name': 'n.{name}'}}"),
            Type::Enum { symbols, has_default, .. } => {
                let symbols = listed((0..*symbols).map(|number| format!("'S{number}'")).collect());
                let default = if *has_default { ", 'default': 'S0'" } else { "" };
                format!("{{'type': 'enum', 'name': '{name}', 'symbols': [{symbols}]{default}}}")
            }
            Type::Record { fields, .. } => {
                // The compatibility verdict does not depend on whether a default matches its field's type.
                let field = |Field { name, of, has_default }: &Field| {
                    let default = if *has_default { ", 'default': null" } else { "" };
                    format!("{{'type': {}, 'name': '{name}'{default}}}", of.text())
                };
                format!(
                    "{{'type': 'record', 'name': 'm.{name}', 'fields': [{}]}}",
                    listed(fields.iter().map(field).collect())
                )
            }
        }
    }

    /// Appends a random value of this type to `out` in its shortest encoding, and returns the value's shape.
    pub(super) fn write(&self, random: &mut Random, out: &mut Vec<u8>) -> Datum {
        match self {
            Type::Logical("bytes", _) => {
                let length = 1 + random.below(15);
                write_long(out, length as i64);
                out.push(random.pick(&[0x01, 0x7f, 0x80, 0xfe]));
                out.extend((1..length).map(|_| random.bits() as u8));
            }
            Type::Primitive(name) | Type::Logical(name, _) => write_primitive(name, random, out),
            Type::Fixed { size, .. } => out.extend((0..*size).map(|_| random.bits() as u8)),
            Type::Enum { symbols, .. } => return Datum::Symbol(write_choice(*symbols, random, out)),
            Type::Union(branches) => {
                let index = write_choice(branches.len(), random, out);
                return Datum::Branch(index, Box::new(branches[index].write(random, out)));
            }
            Type::Record { fields, .. } => {
                return Datum::Parts(fields.iter().map(|field| field.of.write(random, out)).collect());
            }
            Type::Array(inner) | Type::Map(inner) => {
                let mut parts = Vec::new();
                for key in &NAMES[..write_choice(3, random, out)] {
                    if let Type::Map(_) = self {
                        write_string(out, key);
                    }
                    parts.push(inner.write(random, out));
                }
                if !parts.is_empty() {
                    out.push(0);
                }
                return Datum::Parts(parts);
            }
        }
        Datum::Leaf
    }

    /// Returns whether this reader type can read a value with the given shape written as `writer`, according to
    /// the section "Schema Resolution" of the Avro specification.
    pub(super) fn resolves(&self, writer: &Type, datum: &Datum) -> bool {
        let same_name = self.name() == writer.name();
        match (self, writer, datum) {
            (_, Type::Union(branches), Datum::Branch(index, datum)) => {
                self.resolves(&branches[*index], datum)
            }
            (Type::Union(branches), _, _) => branches.iter().any(|branch| branch.resolves(writer, datum)),
            (Type::Array(read), Type::Array(written), Datum::Parts(parts))
            | (Type::Map(read), Type::Map(written), Datum::Parts(parts)) => {
                parts.iter().all(|part| read.resolves(written, part))
            }
            (Type::Fixed { size, .. }, Type::Fixed { size: written, .. }, _) => same_name && size == written,
            (Type::Enum { symbols, has_default, .. }, _, Datum::Symbol(symbol)) => {
                same_name && (symbol < symbols || *has_default)
            }
            (Type::Record { fields, .. }, Type::Record { fields: written, .. }, Datum::Parts(parts)) => {
                let is_filled =
                    |field: &Field| match written.iter().position(|other| other.name == field.name) {
                        Some(place) => field.of.resolves(&written[place].of, &parts[place]),
                        None => field.has_default,
                    };
                same_name && fields.iter().all(is_filled)
            }
            (
                Type::Primitive(read) | Type::Logical(read, _),
                Type::Primitive(written) | Type::Logical(written, _),
                _,
            ) => {
                let width =
                    |name: &str| ["int", "long", "float", "double"].iter().position(|number| *number == name);
                let is_widened = width(written).is_some() && width(written) < width(read);
                same_name
                    || is_widened
                    || [*read, *written].iter().all(|name| ["bytes", "string"].contains(name))
            }
            _ => false,
        }
    }
}

fn write_primitive(name: &str, random: &mut Random, out: &mut Vec<u8>) {
    let bits = random.bits();
    match name {
        "null" => {}
        "boolean" => out.push((bits % 2) as u8),
        "int" => write_long(out, i64::from(bits as i32 >> random.below(32))),
        "long" => write_long(out, bits as i64 >> random.below(64)),
        // JSON can represent only one NaN, so use the canonical one.
        "float" => out.extend(
            Some(f32::from_bits(bits as u32))
                .filter(|value| !value.is_nan())
                .unwrap_or(f32::NAN)
                .to_le_bytes(),
        ),
        "double" => out.extend(
            Some(f64::from_bits(bits)).filter(|value| !value.is_nan()).unwrap_or(f64::NAN).to_le_bytes(),
        ),
        "bytes" => {
            let length = write_choice(9, random, out);
            out.extend(&bits.to_le_bytes()[..length]);
        }
        _ => write_string(out, random.pick(&["", "plain", "a \"quote\" \\ {", "\n\0", "größe 😀"])),
    }
}

fn write_choice(bound: usize, random: &mut Random, out: &mut Vec<u8>) -> usize {
    let choice = random.below(bound);
    write_long(out, choice as i64);
    choice
}

fn write_string(out: &mut Vec<u8>, text: &str) {
    write_long(out, text.len() as i64);
    out.extend(text.as_bytes());
}

fn write_long(out: &mut Vec<u8>, value: i64) {
    let mut rest = if value < 0 { -2 * i128::from(value) - 1 } else { 2 * i128::from(value) };
    while rest > 127 {
        out.push(128 + (rest % 128) as u8);
        rest /= 128;
    }
    out.push(rest as u8);
}
