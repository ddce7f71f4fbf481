//! The subset of RFC 3986 that `$id` and `$ref` need. URIs serve only as identifiers and are never fetched.

/// Splits a URI into the part before the first `#` and the fragment after it. The fragment is empty if there is
/// no `#`.
pub(super) fn split_fragment(uri: &str) -> (&str, &str) {
    uri.split_once('#').unwrap_or((uri, ""))
}

/// Resolves a URI reference against a base URI. Neither may have a fragment. The base may be relative or empty.
pub(super) fn resolve(base: &str, reference: &str) -> String {
    if reference.is_empty() {
        return base.to_owned();
    }
    if !scheme(reference).is_empty() {
        return reference.to_owned();
    }
    if reference.starts_with("//") {
        return format!("{}{reference}", scheme(base));
    }
    let (origin, path) = split_origin(base);
    if reference.starts_with('/') {
        return format!("{origin}{}", remove_dot_segments(reference));
    }
    let directory = match path.rfind('/') {
        Some(slash) => &path[..=slash],
        None if origin.contains("//") => "/",
        None => "",
    };
    format!("{origin}{}", remove_dot_segments(&format!("{directory}{reference}")))
}

/// Returns the URI's scheme including the colon, or an empty string if it has none.
fn scheme(uri: &str) -> &str {
    match uri.find([':', '/', '?']) {
        Some(end) if end > 0 && uri[end..].starts_with(':') => &uri[..=end],
        _ => "",
    }
}

/// Splits a URI into its origin (scheme and host) and its path, and drops the query.
fn split_origin(uri: &str) -> (&str, &str) {
    let uri = uri.split_once('?').map_or(uri, |(before, _)| before);
    let mut end = scheme(uri).len();
    if let Some(host) = uri[end..].strip_prefix("//") {
        end += 2 + host.find('/').unwrap_or(host.len());
    }
    uri.split_at(end)
}

fn remove_dot_segments(path: &str) -> String {
    let mut segments: Vec<&str> = Vec::new();
    for segment in path.split('/') {
        match (segment, segments.as_slice()) {
            (".", _) | ("..", [""]) => {}
            ("..", [.., last]) if *last != ".." => {
                segments.pop();
            }
            _ => segments.push(segment),
        }
    }
    segments.join("/")
}

/// Decodes one segment of a JSON pointer in a URI fragment into an object key (RFC 6901).
pub(super) fn unescape(segment: &str) -> String {
    let mut bytes = Vec::with_capacity(segment.len());
    let mut index = 0;
    while let Some(&byte) = segment.as_bytes().get(index) {
        let hex = segment.get(index + 1..index + 3).filter(|hex| hex.bytes().all(|b| b.is_ascii_hexdigit()));
        match hex.and_then(|hex| u8::from_str_radix(hex, 16).ok()) {
            Some(escaped) if byte == b'%' => {
                bytes.push(escaped);
                index += 3;
            }
            _ => {
                bytes.push(byte);
                index += 1;
            }
        }
    }
    String::from_utf8_lossy(&bytes).replace("~1", "/").replace("~0", "~")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn references_resolve_against_their_base() {
        for (base, reference, expected) in [
            ("", "./place.json", "place.json"),
            ("", "../place.json", "../place.json"),
            ("a/b.json", "../c/d.json", "c/d.json"),
            ("https://x.test", "d.json", "https://x.test/d.json"),
            ("https://x.test/a/b.json?v=1/2", "d.json", "https://x.test/a/d.json"),
            ("https://x.test/a/b.json", "../../d.json", "https://x.test/d.json"),
            ("https://x.test/a/b.json", "/d.json", "https://x.test/d.json"),
            ("https://x.test/a/b.json", "//y.test/d", "https://y.test/d"),
            ("https://x.test/a/b.json", "urn:place", "urn:place"),
            ("urn:rider", "", "urn:rider"),
        ] {
            assert_eq!(resolve(base, reference), expected, "{reference} in {base}");
        }
    }

    #[test]
    fn pointers_are_unescaped_once() {
        assert_eq!(unescape("a~1b~01%20%C3%A9%2541%ü"), "a/b~1 é%41%ü");
    }
}
