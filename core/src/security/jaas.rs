//! Parses Java's JAAS syntax, in which Kafka configurations specify user names and passwords. Error messages
//! never quote the input, because it may contain passwords.

use crate::config::ConfigMap;

#[derive(Debug, PartialEq, Eq)]
enum JaasToken {
    Word(String),
    Punctuation(char),
}

const PUNCTUATION: [char; 4] = ['=', ';', '{', '}'];
const SYNTAX_HINT: &str = "the form is MODULE required NAME=\"VALUE\" ...;";

/// The reason why JAAS text cannot be parsed. No variant holds any part of the text.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum JaasError {
    /// A block comment has no end.
    #[error("a comment does not end")]
    UnclosedComment,
    /// A quoted string has no end.
    #[error("a closing quote is missing")]
    UnclosedQuote,
    /// A section of a JAAS file has no end.
    #[error("a closing brace is missing")]
    UnclosedSection,
    /// A word starts with a typographic quote.
    #[error("it has curly quotes: use straight ones (\")")]
    CurlyQuotes,
    /// An entry does not start with a login module and a control flag.
    #[error("the login module or the word 'required' is missing: {SYNTAX_HINT}")]
    MissingModule,
    /// The option at this position in its entry, counted from 1, is not `NAME=VALUE`.
    #[error("option {0} cannot be read: {SYNTAX_HINT}")]
    MalformedOption(usize),
    /// A placeholder names a Java system property that is not set.
    #[error("it has a placeholder ${{NAME}}, and KAFKA_OPTS has no -DNAME=VALUE for it")]
    UndefinedProperty,
}

/// Splits JAAS text into tokens, each paired with the byte position just after it.
fn tokenize(text: &str) -> Result<Vec<(JaasToken, usize)>, JaasError> {
    let (mut tokens, mut rest) = (Vec::new(), text.trim_start());
    while let Some(first) = rest.chars().next() {
        let (token, remainder) = if rest.starts_with("//") {
            (None, rest.split_once('\n').unwrap_or_default().1)
        } else if rest.starts_with("/*") {
            (None, rest.split_once("*/").ok_or(JaasError::UnclosedComment)?.1)
        } else if PUNCTUATION.contains(&first) {
            (Some(JaasToken::Punctuation(first)), &rest[1..])
        } else if matches!(first, '"' | '\'') {
            let (word, remainder) = unquote(first, &rest[1..]).ok_or(JaasError::UnclosedQuote)?;
            (Some(JaasToken::Word(word)), remainder)
        } else if matches!(first, '“' | '”' | '„' | '‘' | '’') {
            return Err(JaasError::CurlyQuotes);
        } else {
            let (word, remainder) = rest.split_at(
                rest.find(|c: char| c.is_whitespace() || PUNCTUATION.contains(&c)).unwrap_or(rest.len()),
            );
            (Some(JaasToken::Word(word.to_owned())), remainder)
        };
        tokens.extend(token.map(|token| (token, text.len() - remainder.len())));
        rest = remainder.trim_start();
    }
    Ok(tokens)
}

/// Parses a quoted string from `text`, which starts after the opening quote. Returns the unescaped string and
/// the remaining text, or `None` if the closing quote is missing.
pub(super) fn unquote(quote: char, text: &str) -> Option<(String, &str)> {
    let (mut word, mut chars) = (String::new(), text.chars());
    loop {
        word.push(match chars.next()? {
            c if c == quote => return Some((word, chars.as_str())),
            '\\' => match chars.next()? {
                'n' => '\n',
                'r' => '\r',
                't' => '\t',
                c => c,
            },
            c => c,
        });
    }
}

/// Quotes and escapes a value for use in a JAAS entry.
pub fn quote(value: &str) -> String {
    format!("\"{}\"", value.replace('\\', "\\\\").replace('"', "\\\""))
}

/// Parses the options of all entries in a `sasl.jaas.config` value. The final semicolon is optional.
pub fn options(text: &str) -> Result<ConfigMap, JaasError> {
    let tokens = Vec::from_iter(tokenize(text)?.into_iter().map(|(token, _)| token));
    let mut options = ConfigMap::new();
    for entry in tokens.split(|token| *token == JaasToken::Punctuation(';')).filter(|entry| !entry.is_empty())
    {
        let is_flag =
            |word: &str| ["required", "requisite", "sufficient", "optional"].contains(&&*word.to_lowercase());
        let pairs = match entry {
            [JaasToken::Word(_), JaasToken::Word(flag), pairs @ ..] if is_flag(flag) => pairs,
            _ => return Err(JaasError::MissingModule),
        };
        for (number, pair) in (1..).zip(pairs.chunks(3)) {
            let [JaasToken::Word(name), JaasToken::Punctuation('='), JaasToken::Word(value)] = pair else {
                return Err(JaasError::MalformedOption(number));
            };
            options.insert(name.clone(), value.clone());
        }
    }
    Ok(options)
}

/// Replaces each `${NAME}` in JAAS entries with the value of that Java system property, as Java does for a JAAS
/// file. Fails on a syntax error, or if `properties` lacks a name.
pub fn expand(entries: &str, properties: &ConfigMap) -> Result<String, JaasError> {
    let mut expanded = Vec::new();
    for (token, _) in tokenize(entries)? {
        expanded.push(match token {
            JaasToken::Punctuation(punctuation) => punctuation.to_string(),
            JaasToken::Word(word) => quote(&expand_placeholders(&word, properties)?),
        });
    }
    Ok(expanded.join(" "))
}

fn expand_placeholders(mut word: &str, properties: &ConfigMap) -> Result<String, JaasError> {
    let mut expanded = String::new();
    while let Some((before, opened)) = word.split_once("${")
        && let Some((name, after)) = opened.split_once('}')
    {
        // The error omits the name, which may be part of a password that only looks like a placeholder.
        let value = properties.get(name).ok_or(JaasError::UndefinedProperty)?;
        expanded.extend([before, value]);
        word = after;
    }
    Ok(expanded + word)
}

/// Returns the entries of the section `NAME { ENTRIES };` in a JAAS file, or `None` if the file has no section
/// with this name.
pub fn section<'a>(text: &'a str, name: &str) -> Result<Option<&'a str>, JaasError> {
    let tokens = tokenize(text)?;
    let is_section_start = |pair: &[(JaasToken, usize)]| matches!(pair, [(JaasToken::Word(word), _), (JaasToken::Punctuation('{'), _)] if word == name);
    let Some(start) = tokens.windows(2).position(is_section_start) else { return Ok(None) };
    let (_, end) = tokens[start..]
        .iter()
        .find(|(token, _)| *token == JaasToken::Punctuation('}'))
        .ok_or(JaasError::UnclosedSection)?;
    Ok(Some(&text[tokens[start + 1].1..end - 1]))
}
