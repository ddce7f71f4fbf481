//! The files that serializers import without registering them: Google's and Confluent's own types.

use std::sync::{Arc, LazyLock};

use super::link::link;
use super::parse::parse;
use super::types::Types;

/// Names, numbers and types of their fields. A line `// file NAME` begins each file.
const FILES: &str = include_str!("builtin.txt");

/// The lowest layer of every schema's types. It is parsed when the first schema needs it.
pub(super) fn types() -> &'static Arc<Types> {
    static TYPES: LazyLock<Arc<Types>> = LazyLock::new(|| {
        let mut files = Vec::new();
        for file in FILES.split("// file ").skip(1) {
            let (name, text) = file.split_once('\n').expect("a file has more than its name");
            files.push((name.trim(), parse(text).expect("the built-in files parse")));
        }
        let files: Vec<_> = files.iter().map(|(name, file)| (*name, file)).collect();
        Arc::new(link(Types::default(), &files).expect("the built-in files are complete"))
    });
    &TYPES
}
