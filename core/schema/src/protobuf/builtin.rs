//! The built-in `.proto` files, which declare Google's and Confluent's own types. Serializers import these
//! files without registering them as references.

use std::sync::{Arc, LazyLock};

use super::link::link;
use super::parse::parse;
use super::types::TypeTable;

/// The concatenated texts of the built-in files, reduced to the names, numbers and types of their fields. Each
/// file starts with a line `// file NAME`.
const FILES: &str = include_str!("builtin.txt");

/// Returns the types of Google's and Confluent's built-in `.proto` files, which every schema can use without a
/// reference. The first call parses the files.
pub(super) fn types() -> &'static Arc<TypeTable> {
    static TYPES: LazyLock<Arc<TypeTable>> = LazyLock::new(|| {
        let mut files = Vec::new();
        for file in FILES.split("// file ").skip(1) {
            let (name, text) = file.split_once('\n').expect("a file has more than its name");
            files.push((name.trim(), parse(text).expect("the built-in files parse")));
        }
        let files: Vec<_> = files.iter().map(|(name, file)| (*name, file)).collect();
        Arc::new(link(TypeTable::default(), &files).expect("the built-in files are complete"))
    });
    &TYPES
}
