//! A reference model of Avro for the property tests: random types and values, a writer, and schema resolution.
//! It shares no code with the crate under test.

use crate::random::SeededRng;

const PRIMITIVES: [&str; 8] = ["null", "boolean", "int", "long", "float", "double", "bytes", "string"];
const NAMES: [&str; 5] = ["a", "b", "c", "d", "e"];

/// An Avro type in the independent implementation of Avro against which the property tests compare the crate. A
/// named type has a random number as its name.
#[derive(Clone, Debug)]
pub(super) enum ModelType {
    Primitive(&'static str),
    /// A logical type: the name of the underlying primitive, then the schema text that follows the
    /// `logicalType` key.
    Logical(&'static str, &'static str),
    Array(Box<ModelType>),
    Map(Box<ModelType>),
    Union(Vec<ModelType>),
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
        fields: Vec<ModelField>,
    },
}

#[derive(Clone, Debug)]
pub(super) struct ModelField {
    name: &'static str,
    field_type: ModelType,
    has_default: bool,
}

/// The choices that the writer made for one value (enum symbols, union branches, elements), which determine
/// whether a reader can resolve the value.
pub(super) enum ValueShape {
    Leaf,
    Symbol(usize),
    Branch(usize, Box<ValueShape>),
    Parts(Vec<ValueShape>),
}

impl ModelType {
    pub(super) fn random(random: &mut SeededRng, depth: usize) -> ModelType {
        let name = random.next_bits();
        match random.below(if depth == 0 { 5 } else { 12 }) {
            0 | 1 => ModelType::Primitive(random.pick(&PRIMITIVES)),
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
                ModelType::Logical(base, attributes)
            }
            3 => ModelType::Fixed { name, size: random.below(3) },
            4 => ModelType::Enum { name, symbols: 1 + random.below(4), has_default: random.one_in(3) },
            5 => ModelType::Array(Box::new(ModelType::random(random, depth - 1))),
            6 => ModelType::Map(Box::new(ModelType::random(random, depth - 1))),
            7 | 8 => ModelType::union(
                (0..=random.below(3)).map(|_| ModelType::random(random, depth - 1)).collect(),
            ),
            _ => {
                let names = &NAMES[random.below(2)..2 + random.below(3)];
                let field = |&name| ModelField {
                    name,
                    field_type: ModelType::random(random, depth - 1),
                    has_default: random.one_in(4),
                };
                ModelType::Record { name, fields: names.iter().map(field).collect() }
            }
        }
    }

    /// Builds a valid union from `candidates`: flattens nested unions and drops branches whose type name is
    /// already present.
    fn union(candidates: Vec<ModelType>) -> ModelType {
        let mut branches: Vec<ModelType> = Vec::new();
        for candidate in candidates {
            for branch in if let ModelType::Union(inner) = candidate { inner } else { vec![candidate] } {
                if branches.iter().all(|other| other.name() != branch.name()) {
                    branches.push(branch);
                }
            }
        }
        ModelType::Union(branches)
    }

    fn name(&self) -> String {
        match self {
            ModelType::Primitive(name) | ModelType::Logical(name, _) => (*name).to_owned(),
            ModelType::Array(_) => "array".to_owned(),
            ModelType::Map(_) => "map".to_owned(),
            ModelType::Union(_) => "union".to_owned(),
            ModelType::Fixed { name, .. } | ModelType::Enum { name, .. } | ModelType::Record { name, .. } => {
                format!("T{name}")
            }
        }
    }

    /// Returns this type with one random mutation, at the top level or nested inside.
    pub(super) fn mutated(mut self, random: &mut SeededRng) -> ModelType {
        match (&mut self, random.below(8)) {
            (_, 0) => return ModelType::random(random, 1),
            (_, 1) => return ModelType::union(vec![ModelType::random(random, 0), self]),
            (ModelType::Primitive(_) | ModelType::Logical(..), _) => {
                return ModelType::Primitive(random.pick(&PRIMITIVES[2..]));
            }
            (
                ModelType::Fixed { name, .. } | ModelType::Enum { name, .. } | ModelType::Record { name, .. },
                2,
            ) => {
                *name = random.next_bits();
            }
            (ModelType::Fixed { size, .. }, _) => *size = random.below(3),
            (ModelType::Enum { symbols, .. }, _) => *symbols = 1 + random.below(4),
            (ModelType::Array(inner) | ModelType::Map(inner), _) => **inner = inner.clone().mutated(random),
            (ModelType::Union(branches), _) => {
                let branch = branches.swap_remove(random.below(branches.len()));
                branches.push(branch.mutated(random));
                return ModelType::union(branches.clone());
            }
            (ModelType::Record { fields, .. }, _) => {
                let name = random.pick(&NAMES);
                match fields.iter_mut().find(|field| field.name == name) {
                    Some(field) => field.field_type = field.field_type.clone().mutated(random),
                    None => fields.push(ModelField {
                        name,
                        field_type: ModelType::random(random, 0),
                        has_default: random.one_in(2),
                    }),
                }
            }
        }
        self
    }

    pub(super) fn text(&self) -> String {
        let name = self.name();
        let comma_separated = |items: Vec<String>| items.join(", ");
        match self {
            ModelType::Primitive(_) => format!("{{'type': '{name}'}}"),
            ModelType::Logical(_, attributes) => format!("{{'logicalType': {attributes}, 'type': '{name}'}}"),
            ModelType::Array(items) => format!("{{'items': {}, 'type': 'array'}}", items.text()),
            ModelType::Map(values) => format!("{{'type': 'map', 'values': {}}}", values.text()),
            ModelType::Union(branches) => {
                format!("[{}]", comma_separated(branches.iter().map(ModelType::text).collect()))
            }
            ModelType::Fixed { size, .. } => {
                format!("{{'size': {size}, 'type': 'fixed', 'name': 'n.{name}'}}")
            }
            ModelType::Enum { symbols, has_default, .. } => {
                let symbols = comma_separated((0..*symbols).map(|number| format!("'S{number}'")).collect());
                let default = if *has_default { ", 'default': 'S0'" } else { "" };
                format!("{{'type': 'enum', 'name': '{name}', 'symbols': [{symbols}]{default}}}")
            }
            ModelType::Record { fields, .. } => {
                // The compatibility verdict does not depend on whether a default matches its field's type.
                let field = |ModelField { name, field_type, has_default }: &ModelField| {
                    let default = if *has_default { ", 'default': null" } else { "" };
                    format!("{{'type': {}, 'name': '{name}'{default}}}", field_type.text())
                };
                format!(
                    "{{'type': 'record', 'name': 'm.{name}', 'fields': [{}]}}",
                    comma_separated(fields.iter().map(field).collect())
                )
            }
        }
    }

    /// Appends a random value of this type to `out` in its shortest encoding. Returns the enum symbols, union
    /// branches and elements that were chosen for the value, which determine whether a reader can resolve it.
    pub(super) fn write(&self, random: &mut SeededRng, out: &mut Vec<u8>) -> ValueShape {
        match self {
            ModelType::Logical("bytes", _) => {
                let length = 1 + random.below(15);
                write_long(out, length as i64);
                out.push(random.pick(&[0x01, 0x7f, 0x80, 0xfe]));
                out.extend((1..length).map(|_| random.next_bits() as u8));
            }
            ModelType::Primitive(name) | ModelType::Logical(name, _) => write_primitive(name, random, out),
            ModelType::Fixed { size, .. } => out.extend((0..*size).map(|_| random.next_bits() as u8)),
            ModelType::Enum { symbols, .. } => {
                return ValueShape::Symbol(write_choice(*symbols, random, out));
            }
            ModelType::Union(branches) => {
                let index = write_choice(branches.len(), random, out);
                return ValueShape::Branch(index, Box::new(branches[index].write(random, out)));
            }
            ModelType::Record { fields, .. } => {
                return ValueShape::Parts(
                    fields.iter().map(|field| field.field_type.write(random, out)).collect(),
                );
            }
            ModelType::Array(inner) | ModelType::Map(inner) => {
                let mut parts = Vec::new();
                for key in &NAMES[..write_choice(3, random, out)] {
                    if let ModelType::Map(_) = self {
                        write_string(out, key);
                    }
                    parts.push(inner.write(random, out));
                }
                if !parts.is_empty() {
                    out.push(0);
                }
                return ValueShape::Parts(parts);
            }
        }
        ValueShape::Leaf
    }

    /// Returns whether this reader type can read a value that was written with the type `writer`, according to
    /// the section "Schema Resolution" of the Avro specification. `shape` holds the value's enum symbols, union
    /// branches and elements.
    pub(super) fn can_resolve(&self, writer: &ModelType, shape: &ValueShape) -> bool {
        let same_name = self.name() == writer.name();
        match (self, writer, shape) {
            (_, ModelType::Union(branches), ValueShape::Branch(index, shape)) => {
                self.can_resolve(&branches[*index], shape)
            }
            (ModelType::Union(branches), _, _) => {
                branches.iter().any(|branch| branch.can_resolve(writer, shape))
            }
            (ModelType::Array(read), ModelType::Array(written), ValueShape::Parts(parts))
            | (ModelType::Map(read), ModelType::Map(written), ValueShape::Parts(parts)) => {
                parts.iter().all(|part| read.can_resolve(written, part))
            }
            (ModelType::Fixed { size, .. }, ModelType::Fixed { size: written, .. }, _) => {
                same_name && size == written
            }
            (ModelType::Enum { symbols, has_default, .. }, _, ValueShape::Symbol(symbol)) => {
                same_name && (symbol < symbols || *has_default)
            }
            (
                ModelType::Record { fields, .. },
                ModelType::Record { fields: written, .. },
                ValueShape::Parts(parts),
            ) => {
                let is_filled =
                    |field: &ModelField| match written.iter().position(|other| other.name == field.name) {
                        Some(field_index) => field
                            .field_type
                            .can_resolve(&written[field_index].field_type, &parts[field_index]),
                        None => field.has_default,
                    };
                same_name && fields.iter().all(is_filled)
            }
            (
                ModelType::Primitive(read) | ModelType::Logical(read, _),
                ModelType::Primitive(written) | ModelType::Logical(written, _),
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

fn write_primitive(name: &str, random: &mut SeededRng, out: &mut Vec<u8>) {
    let bits = random.next_bits();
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

fn write_choice(bound: usize, random: &mut SeededRng, out: &mut Vec<u8>) -> usize {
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
