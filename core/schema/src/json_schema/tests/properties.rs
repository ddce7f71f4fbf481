//! Property tests on JSON schemas and documents that are generated from fixed seeds.

use super::{accepts, backward_codes, expand_json, schema};
use crate::CompatibilityDirection;
use crate::json_schema::JsonSchema;

/// Generates random schemas and documents with a xorshift generator. Two generators with the same seed and
/// different values of `altered_choice` alter different random choices, and so produce similar schemas.
struct SchemaGenerator {
    state: u64,
    choice_count: usize,
    /// The position, counting from 1, of the one random choice that the generator alters by picking the next
    /// option instead. This yields a schema that is similar to the seed's unaltered schema. Zero alters no
    /// choice.
    altered_choice: usize,
}

impl SchemaGenerator {
    fn new(seed: u64, altered_choice: usize) -> SchemaGenerator {
        SchemaGenerator {
            state: seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1,
            choice_count: 0,
            altered_choice,
        }
    }

    fn below(&mut self, end: usize) -> usize {
        self.state ^= self.state << 13;
        self.state ^= self.state >> 7;
        self.state ^= self.state << 17;
        self.choice_count += 1;
        ((self.state >> 32) as usize + usize::from(self.choice_count == self.altered_choice)) % end
    }

    fn pick(&mut self, options: &[&str]) -> String {
        options[self.below(options.len())].to_owned()
    }

    /// Generates a schema with at most `depth` levels of nesting. Omits `oneOf` and the keywords for which
    /// Confluent's compatibility rules are known to be too lenient.
    fn schema(&mut self, depth: usize) -> String {
        let mut inner = || self.schema(depth - 1);
        let (a, b) = if depth == 0 { Default::default() } else { (inner(), inner()) };
        match self.below(if depth == 0 { 5 } else { 12 }) {
            0 => self.pick(&["true", "false", "{'type':'null'}", "{'type':['null','string']}"]),
            1 => format!(
                "{{'type':'string'{}}}",
                self.pick(&["", ",'maxLength':1", ",'minLength':1", ",'enum':['','a']"])
            ),
            2 => format!(
                "{{'type':'integer'{}}}",
                self.pick(&["", ",'minimum':1", ",'minimum':2", ",'multipleOf':2"])
            ),
            3 => format!("{{'type':'number'{}}}", self.pick(&["", ",'maximum':1", ",'exclusiveMaximum':2"])),
            4 => self.pick(&["{'enum':[1]}", "{'enum':[1,'a']}", "{'type':'array','items':{'$ref':'#'}}"]),
            5 => format!(
                "{{'type':'array','items':{a}{}}}",
                self.pick(&["", ",'maxItems':1", ",'uniqueItems':true"])
            ),
            6 => format!(
                "{{'type':'array','items':[{a}],'additionalItems':{}}}",
                self.pick(&["true", "false", &b])
            ),
            7 => format!("{{'{}':[{a},{b}]}}", self.pick(&["allOf", "anyOf"])),
            8 => format!("{{'not':{a}}}"),
            _ => {
                let second_property = self.pick(&["", &format!(",'b':{b}")]);
                let required = self.pick(&["", "'a'"]);
                let additional = self.pick(&["true", "false", "{'type':'integer'}"]);
                let properties = format!("'properties':{{'a':{a}{second_property}}},'required':[{required}]");
                format!("{{'type':'object',{properties},'additionalProperties':{additional}}}")
            }
        }
    }

    fn document(&mut self, depth: usize) -> String {
        match self.below(if depth == 0 { 1 } else { 6 }) {
            0 | 1 => self.pick(&["null", "0", "1", "2", "1.5", "''", "'a'", "'ab'", "[]", "{}"]),
            2 => format!("[{}]", self.document(depth - 1)),
            3 => format!("[{},{}]", self.document(depth - 1), self.document(depth - 1)),
            4 => format!("{{'a':{}}}", self.document(depth - 1)),
            _ => format!("{{'a':{},'b':{}}}", self.document(depth - 1), self.document(depth - 1)),
        }
    }
}

#[test]
fn a_schema_is_compatible_with_its_normalized_form() {
    for seed in 0..300 {
        let original = schema(&SchemaGenerator::new(seed, 0).schema(3));
        let reformatted = JsonSchema::parse(&original.normalized().unwrap().pretty(), &[]).unwrap();
        assert_eq!(backward_codes(&original, &reformatted), "", "seed {seed}");
        assert_eq!(reformatted.warnings(&original), [], "seed {seed}");
    }
}

#[test]
fn a_compatible_reader_accepts_the_documents_of_the_writer() {
    let mut checked = 0;
    for seed in 0..3_000 {
        let texts = [0, 1 + seed as usize % 16]
            .map(|altered_choice| SchemaGenerator::new(seed, altered_choice).schema(2));
        let (writer, reader) = (schema(&texts[0]), schema(&texts[1]));
        if texts[0] == texts[1] || !backward_codes(&writer, &reader).is_empty() {
            continue;
        }
        let mut generator = SchemaGenerator::new(seed, 0);
        for _ in 0..60 {
            let document = generator.document(2);
            if accepts(&writer, &document) {
                assert!(accepts(&reader, &document), "seed {seed}: {texts:?} and {document}");
                checked += 1;
            }
        }
    }
    assert!(checked > 1_000, "only {checked} documents were valid");
}

#[test]
fn mutated_schemas_never_panic() {
    let fragments = [
        "'$ref':'#/properties/a',",
        "'$ref':'#%',",
        "'$id':'../ü#a',",
        "'pattern':'(?=[a-\\\\d{2,',",
        "'pattern':'^(?!ü)\\\\p{L}',",
        "'patternProperties':{'a|':{}},",
        "'multipleOf':1e-2147483649,",
        "'oneOf':[],",
        "'type':[],",
        "'if':{'$ref':'#'},",
        "'unevaluatedProperties':false,",
        "'propertyNames':{'$ref':'#'},",
        "'maxLength':-1,",
        "'items':1,",
        "'",
        "}",
    ];
    let mut parsed = 0;
    for seed in 0..1_500 {
        let mut generator = SchemaGenerator::new(seed, 0);
        let original =
            format!("{{{}'allOf':[{}]}}", generator.pick(&["", "MODERN,", "DRAFT4,"]), generator.schema(2));
        let mut text = original.clone();
        for _ in 0..=generator.below(3) {
            let openings: Vec<usize> = text.match_indices("{'").map(|(offset, _)| offset + 1).collect();
            let Some(&offset) = openings.get(generator.below(openings.len().max(1))) else { break };
            text.insert_str(offset, &generator.pick(&fragments));
        }
        let Ok(mutant) = JsonSchema::parse(&expand_json(&text), &[]) else { continue };
        parsed += 1;
        assert_eq!(backward_codes(&mutant, &mutant), "", "seed {seed}");
        let original = schema(&original);
        original.compare(&mutant, CompatibilityDirection::Forward);
        mutant.compare(&original, CompatibilityDirection::Backward);
        mutant.warnings(&original);
        accepts(&mutant, &generator.document(2));
    }
    assert!(parsed > 300, "only {parsed} mutants were valid schemas");
}
