//! Assigns settings and metrics to headings by the prefixes of their names.

/// Headings in page order, each with its space-separated name prefixes.
pub(crate) type Categories = &'static [(&'static str, &'static str)];

/// Returns the heading with the longest prefix that matches `name`.
pub(crate) fn find_category(categories: Categories, name: &str) -> Option<&'static str> {
    let matching = categories.iter().flat_map(|(title, prefixes)| {
        prefixes.split(' ').filter(|prefix| name.starts_with(prefix)).map(|prefix| (prefix.len(), *title))
    });
    matching.max().map(|(_, title)| title)
}
