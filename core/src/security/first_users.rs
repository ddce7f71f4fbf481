//! Parses and formats the SCRAM users with which a cluster is bootstrapped, in the syntax of Kafka's
//! `kafka-storage format --add-scram` (KIP-900): `SCRAM-SHA-512=[name=ada,password=secret]`. Entries are
//! separated by semicolons. Error messages never include a password.

use super::sasl::Mechanism;
use super::scram::{self, Hash, ITERATIONS, SALT_BYTES, ScramCredential, UserNameError};
use super::{is_placeholder, jaas};
use crate::config::ConfigMap;
use base64::prelude::{BASE64_STANDARD as BASE64, Engine};
use std::convert::Infallible;

/// The name of the setting that lists the cluster's initial SCRAM users.
pub const SETTING: &str = "highwater.sasl.first.users";
/// The maximum number of initial users. It is limited because the controller hashes each password when it is
/// elected.
const USERS_MAX: usize = 200;
const SYNTAX_HINT: &str = "the form is SCRAM-SHA-512=[name=NAME,password=PASSWORD]";

/// An initial SCRAM user of a cluster, with the credential for one mechanism.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FirstUser {
    /// The user's name.
    pub name: String,
    /// The hash function of the SCRAM mechanism to which the credential belongs.
    pub hash: Hash,
    /// The salted credential that the cluster stores instead of the password.
    pub credential: ScramCredential,
}

/// The error for an invalid entry in the list of initial SCRAM users.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("user {entry}: {source}")]
pub struct FirstUserError {
    /// The position of the invalid entry in the list of initial users, counted from 1.
    entry: usize,
    source: EntryError,
}

/// The reason why an entry in the list of initial SCRAM users is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
enum EntryError {
    #[error("a cluster begins with at most {USERS_MAX}; add others when it runs")]
    TooManyUsers,
    #[error("{SYNTAX_HINT}")]
    Syntax,
    #[error("it has an unknown field; {SYNTAX_HINT}, with quotes around a password that has a comma")]
    UnknownField,
    #[error(transparent)]
    Name(#[from] UserNameError),
    /// Omits the decoder's error, which quotes a byte of the secret.
    #[error("{field} is not base64")]
    NotBase64 { field: &'static str },
    #[error("the credential is damaged")]
    DamagedCredential(#[source] postcard::DeserializerError<postcard::UnexpectedEnd, Infallible>),
    #[error("iterations must be between {} and {}", ITERATIONS.start(), ITERATIONS.end())]
    Iterations,
    #[error("the password is empty, or a placeholder that nothing has filled")]
    UnusablePassword,
    #[error("it needs a password, or a salt and a saltedpassword of {bytes} bytes")]
    MissingSecret { bytes: usize },
}

/// Formats an entry of `highwater.sasl.first.users`, the list of a cluster's initial SCRAM users, with the
/// password in plain text.
pub fn format_entry(hash: Hash, name: &str, password: &str) -> String {
    format!(
        "{}=[name={},password={}]",
        Mechanism::Scram(hash).name(),
        jaas::quote(name),
        jaas::quote(password)
    )
}

impl FirstUser {
    /// Formats this user as an entry of `highwater.sasl.first.users` with the salted credential instead of the
    /// password. The entry neither reveals the password nor suffices to authenticate.
    pub fn to_entry(&self) -> String {
        let credential = postcard::to_vec(&self.credential).expect("a credential can be encoded");
        let mechanism = Mechanism::Scram(self.hash).name();
        format!("{mechanism}=[name={},credential={}]", jaas::quote(&self.name), BASE64.encode(credential))
    }
}

/// Parses a list of initial users. For an entry without a salt, derives one from `random` and the user name.
pub fn parse(text: &str, random: &str) -> Result<Vec<FirstUser>, FirstUserError> {
    let mut users = Vec::new();
    let mut rest = text;
    loop {
        rest = rest.trim_start_matches(|c: char| c == ';' || c.is_whitespace());
        if rest.is_empty() {
            return Ok(users);
        }
        let to_error = |source| FirstUserError { entry: users.len() + 1, source };
        if users.len() == USERS_MAX {
            return Err(to_error(EntryError::TooManyUsers));
        }
        let (hash, fields, after) = split_entry(rest).ok_or_else(|| to_error(EntryError::Syntax))?;
        let user = parse_user(hash, &fields, random).map_err(to_error)?;
        users.push(user);
        rest = after;
    }
}

/// Parses the first `MECHANISM=[name=value,...]` entry of `text`. Returns its hash function, its fields and the
/// remaining text, or `None` on a syntax error or if the mechanism is not SCRAM.
fn split_entry(text: &str) -> Option<(Hash, ConfigMap, &str)> {
    let (mechanism, mut rest) = text.split_once("=[")?;
    let Ok(Mechanism::Scram(hash)) = Mechanism::from_name(mechanism.trim()) else { return None };
    let mut fields = ConfigMap::new();
    loop {
        let (name, after_name) = rest.split_once('=')?;
        let (value, after_value) = match after_name.strip_prefix('"') {
            Some(quoted) => jaas::unquote('"', quoted)?,
            None => {
                let (value, after) = after_name.split_at(after_name.find([',', ']'])?);
                (value.to_owned(), after)
            }
        };
        fields.insert(name.trim().to_owned(), value);
        match after_value.strip_prefix(',') {
            Some(more) => rest = more,
            None => return Some((hash, fields, after_value.strip_prefix(']')?)),
        }
    }
}

fn parse_user(hash: Hash, fields: &ConfigMap, random: &str) -> Result<FirstUser, EntryError> {
    const FIELDS: [&str; 6] = ["name", "password", "salt", "saltedpassword", "iterations", "credential"];
    if fields.keys().any(|field| !FIELDS.contains(&field.as_str())) {
        return Err(EntryError::UnknownField);
    }
    let name = fields.get("name").ok_or(EntryError::Syntax)?.clone();
    scram::check_user_name(&name)?;
    let bytes = |field: &'static str| {
        let decoded = fields.get(field).map(|text| BASE64.decode(text));
        decoded.transpose().map_err(|_| EntryError::NotBase64 { field })
    };
    if let Some(encoded) = bytes("credential")? {
        let credential = postcard::from_bytes(&encoded).map_err(EntryError::DamagedCredential)?;
        return Ok(FirstUser { name, hash, credential });
    }
    let iterations = match fields.get("iterations") {
        None => *ITERATIONS.start(),
        Some(text) => {
            text.parse().ok().filter(|count| ITERATIONS.contains(count)).ok_or(EntryError::Iterations)?
        }
    };
    let (salt, salted) = match (fields.get("password"), bytes("salt")?, bytes("saltedpassword")?) {
        (Some(password), _, _) if password.is_empty() || is_placeholder(password) => {
            return Err(EntryError::UnusablePassword);
        }
        (Some(password), salt, None) => {
            let derive_salt = || {
                scram::to_alphanumeric(&hash.hmac(random.as_bytes(), name.as_bytes())[..SALT_BYTES])
                    .into_bytes()
            };
            let salt = salt.unwrap_or_else(derive_salt);
            let salted = hash.salted_password(password.as_bytes(), &salt, iterations);
            (salt, salted)
        }
        (None, Some(salt), Some(salted)) if salted.len() == hash.bytes() => (salt, salted),
        _ => {
            return Err(EntryError::MissingSecret { bytes: hash.bytes() });
        }
    };
    Ok(FirstUser { name, hash, credential: ScramCredential::new(hash, salt, iterations, &salted) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn password_and_salted_password_yield_the_same_credential() {
        let salted = BASE64.encode(Hash::Sha256.salted_password(b"a,b]\"", b"salt", 8192));
        let text = format!(
            r#"SCRAM-SHA-256=[name=ada,password="a,b]\"",salt="c2FsdA==",iterations=8192];
               SCRAM-SHA-256=[name=ada, iterations=8192, salt=c2FsdA==, saltedpassword={salted}]"#
        );
        let users = parse(&text, "random").unwrap();
        assert_eq!(users[0], users[1]);
        assert_eq!(parse(&users[0].to_entry(), "other").unwrap(), users[..1]);
    }

    #[test]
    fn invalid_entry_is_rejected_without_revealing_its_password() {
        for (text, reason) in [
            ("PLAIN=[name=a,password=hunter2]", "the form is"),
            ("SCRAM-SHA-256=[name=a,password=hunter2", "the form is"),
            ("SCRAM-SHA-256=[name=a,password=x,hunter2=y]", "unknown field"),
            ("SCRAM-SHA-256=[name=a]", "needs a password"),
            ("SCRAM-SHA-256=[name=a,password=${hunter2}]", "placeholder"),
            ("SCRAM-SHA-256=[name=*,password=hunter2]", "a meaning in ACLs"),
            ("SCRAM-SHA-256=[name=a,password=hunter2,iterations=1]", "between 4096"),
        ] {
            let error = parse(text, "random").unwrap_err().to_string();
            assert!(error.contains(reason) && !error.contains("hunter2"), "{text}: {error}");
        }
    }
}
