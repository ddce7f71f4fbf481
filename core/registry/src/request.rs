//! Parses an HTTP method and request target into a route and its parameters.

use crate::body::Submitted;
use crate::output::{Object, array};
use crate::{Code, Problem, Response, output};
use bytes::Bytes;
use highwater_core::coordinator::schemas::Subject;
use highwater_schema::json::shortened;
use highwater_schema::{Kind, parse_guid};

/// The maximum size of a request body: the largest allowed schema, plus headroom for JSON escapes.
pub const BODY_BYTES_MAX: usize = 8 << 20;
/// The maximum length of a request target (path and query).
const TARGET_BYTES_MAX: usize = 16 << 10;

/// A request to the registry's REST API that matched a route.
#[derive(Debug)]
pub struct Request {
    pub(crate) route: Route,
    /// The context from a `/contexts/C/...` path prefix, if any. It applies to subject names that do not
    /// specify a context.
    pub(crate) context: Option<String>,
    query: Vec<(String, String)>,
    pub(crate) body: Bytes,
}

/// A subject version as selected in a request path: `latest` or a version number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Which {
    Latest,
    Number(i32),
}

/// An endpoint of the REST API, with the parameters from its path.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Route {
    /// A route whose response does not depend on the registry's state. Holds the response body.
    Fixed(String),
    ClusterId,
    MaxIds,
    Schema(i32),
    SchemaText(i32),
    SubjectsOfId(i32),
    VersionsOfId(i32),
    Guid([u8; 16]),
    IdsOfGuid([u8; 16]),
    Schemas,
    Subjects,
    Contexts,
    DeleteContext(Subject),
    Versions(Subject),
    Version(Subject, Which),
    VersionText(Subject, Which),
    ReferencedBy(Subject, Which),
    ByMetadata(Subject),
    LookUp(Subject),
    Register(Subject),
    Retag(Subject, Which),
    Check(Subject, Option<Which>),
    DeleteSubject(Subject),
    DeleteVersion(Subject, Which),
    Settings(Subject),
    UpdateSettings(Subject),
    DeleteSettings(Subject),
    Mode(Subject),
    SetMode(Subject),
    DeleteMode(Subject),
}

impl Request {
    /// Matches the method and target to a route, and decodes the query. Checks the size of the body, but does
    /// not parse it yet.
    pub fn parse(method: &str, target: &str, body: Bytes) -> Result<Self, Problem> {
        if body.len() > BODY_BYTES_MAX {
            return Err(Self::body_too_large());
        }
        if target.len() > TARGET_BYTES_MAX {
            return Err(Problem::new(
                Code::BadRequest,
                format!("A path may have {TARGET_BYTES_MAX} bytes with its query."),
            ));
        }
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let segments = path.trim_matches('/').split('/').map(decode).collect::<Result<Vec<_>, _>>()?;
        let segments: Vec<&str> = segments.iter().map(String::as_str).collect();
        let (context, segments) = match &segments[..] {
            ["contexts", context, rest @ ..] if !rest.is_empty() => (Some(context_name(context)), rest),
            all => (None, all),
        };
        let within = context.as_deref().unwrap_or(Subject::DEFAULT_CONTEXT);
        let Some(route) = route(method, segments, within)? else {
            let has_route = |other: &&str| !matches!(route(other, segments, within), Ok(None));
            let others: Vec<&str> = ["GET", "POST", "PUT", "DELETE"].into_iter().filter(has_route).collect();
            let path = shortened(path);
            return Err(if others.is_empty() {
                Problem::new(Code::NoSuchRoute, format!("The schema registry has no route {path}."))
            } else {
                Problem::new(Code::WrongMethod, format!("{path} takes only {}.", others.join(", ")))
            });
        };
        let pair = |pair: &str| {
            let pair = pair.replace('+', " ");
            let (name, value) = pair.split_once('=').unwrap_or((&pair, ""));
            Ok((decode(name)?, decode(value)?))
        };
        let query =
            query.split('&').filter(|pair| !pair.is_empty()).map(pair).collect::<Result<_, Problem>>()?;
        Ok(Self { route, context, query, body })
    }

    /// Returns the error for a body larger than [`BODY_BYTES_MAX`].
    pub fn body_too_large() -> Problem {
        Problem::new(Code::BodyTooLarge, format!("A request may have {BODY_BYTES_MAX} bytes."))
    }

    /// Returns the response if the route needs neither registry state nor authorization, and `None` otherwise.
    pub fn fixed_response(&self) -> Option<Response> {
        if let Route::Fixed(body) = &self.route { Some(Response::ok(body)) } else { None }
    }

    /// Whether the request queries the cluster id. The registry's state does not contain that id, so the caller
    /// passes it to `cluster_id_response`.
    pub const fn asks_for_cluster(&self) -> bool {
        matches!(self.route, Route::ClusterId)
    }

    /// Builds the response to `GET /v1/metadata/id`. The registry reports Confluent's default name,
    /// `schema-registry`.
    pub fn cluster_response(cluster_id: Option<&str>) -> Response {
        let clusters = Object::new()
            .text("kafka-cluster", cluster_id.unwrap_or_default())
            .text("schema-registry-cluster", "schema-registry");
        let scope = Object::new().value("path", "[]").value("clusters", clusters.finish());
        Response::ok(Object::new().text("id", "").value("scope", scope.finish()).finish())
    }

    /// Whether the request may modify the registry.
    pub fn is_write(&self) -> bool {
        matches!(self.route, Route::Register(_)) || !self.is_repeatable()
    }

    /// Whether the request can safely be retried when its outcome is unknown. For example, a second deletion of
    /// `latest` would delete another version, and a delayed duplicate of a settings update would overwrite a
    /// newer update.
    pub fn is_repeatable(&self) -> bool {
        if let Route::Register(_) = self.route {
            return Submitted::parse(&self.body).ok().is_none_or(|submitted| submitted.is_repeatable());
        }
        !matches!(
            self.route,
            Route::DeleteSubject(_)
                | Route::DeleteVersion(..)
                | Route::UpdateSettings(_)
                | Route::DeleteSettings(_)
                | Route::Retag(..)
                | Route::SetMode(_)
                | Route::DeleteMode(_)
        )
    }

    /// Whether the request fetches a schema by id or GUID. A leader without a lease may serve such a request if
    /// it knows the id.
    pub const fn is_by_id(&self) -> bool {
        matches!(self.route, Route::Schema(_) | Route::SchemaText(_) | Route::Guid(_))
    }

    /// Whether the request may be expensive, because it can involve parsing a schema or building a listing.
    pub(crate) fn is_costly(&self) -> bool {
        let is_one_look_up = self.is_by_id()
            || matches!(
                self.route,
                Route::Version(..) | Route::VersionText(..) | Route::Settings(_) | Route::Mode(_)
            );
        let has_format = self.parameter("format").is_some_and(|format| !format.is_empty());
        !is_one_look_up || has_format || self.parameter("findTags").is_some()
    }

    /// Parses a subject name from a query parameter. An unqualified name belongs to the request's context.
    pub(crate) fn subject(&self, text: &str) -> Subject {
        Subject::parse_in(self.context.as_deref().unwrap_or(Subject::DEFAULT_CONTEXT), text)
    }

    pub(crate) fn parameters<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a str> {
        self.query.iter().filter(move |(given, _)| given == name).map(|(_, value)| value.as_str())
    }

    pub(crate) fn parameter<'a>(&'a self, name: &'a str) -> Option<&'a str> {
        self.parameters(name).next()
    }

    /// Whether the query parameter `name` is `true`, ignoring case because Python clients send `True`. As in
    /// Java, any other value is false.
    pub(crate) fn flag(&self, name: &str) -> bool {
        self.parameter(name).is_some_and(|value| value.eq_ignore_ascii_case("true"))
    }

    /// Returns the pagination parameters: the number of items to skip, and the maximum number to return. A
    /// `limit` that is absent or below 1 means no limit.
    pub(crate) fn page(&self) -> Result<(usize, usize), Problem> {
        let number = |name: &str| match self.parameter(name).filter(|text| !text.is_empty()) {
            None => Ok(0),
            Some(text) => text
                .parse::<i64>()
                .map(|number| usize::try_from(number).unwrap_or(0))
                .map_err(|_| Problem::new(Code::BadRequest, format!("{name} must be a whole number."))),
        };
        let limit = number("limit")?;
        Ok((number("offset")?, if limit == 0 { usize::MAX } else { limit }))
    }

    /// Builds a JSON array response from the part of `items` that the `offset` and `limit` parameters select.
    pub(crate) fn paged(
        &self,
        items: impl IntoIterator<Item = impl std::fmt::Display>,
    ) -> Result<Response, Problem> {
        let (offset, limit) = self.page()?;
        Ok(Response::ok(array(items.into_iter().skip(offset).take(limit))))
    }
}

/// Returns the route for `method` and the path `segments`, or `None` if no route matches. Unqualified subject
/// names belong to `context`.
fn route(method: &str, segments: &[&str], context: &str) -> Result<Option<Route>, Problem> {
    let subject = |text: &str| Subject::parse_in(context, text);
    let scope = |rest: &[&str]| subject(rest.first().unwrap_or(&""));
    Ok(Some(match (method, segments) {
        ("GET" | "POST", [""]) => Route::Fixed("{}".to_owned()),
        ("GET", ["schemas", "types"]) => {
            Route::Fixed(array(Kind::ALL.map(|kind| output::string(kind.name()))))
        }
        // Confluent's serializers send this query first. If there are no associations, they derive subject
        // names from topic names.
        ("GET", ["associations", "resources" | "subjects", _, ..]) => Route::Fixed("[]".to_owned()),
        (_, [feature @ ("associations" | "exporters" | "dek-registry"), ..]) => {
            let message = format!(
                "This registry has no /{feature}. For that, run Confluent's registry on this cluster."
            );
            return Err(Problem::new(Code::NoSuchRoute, message));
        }
        ("GET", ["v1", "metadata", "id"]) => Route::ClusterId,
        ("GET", ["v1", "metadata", "maxIds"]) => Route::MaxIds,
        ("GET", ["v1", "metadata", "version"]) => Route::Fixed(
            Object::new().text("version", env!("CARGO_PKG_VERSION")).text("commitId", "unknown").finish(),
        ),
        ("GET", ["v1", "metadata", "deployment"]) => {
            Route::Fixed(Object::new().value("attributes", "[]").finish())
        }
        ("GET", ["schemas"]) => Route::Schemas,
        ("GET", ["schemas", "ids", number]) => Route::Schema(id(number)?),
        ("GET", ["schemas", "ids", number, "schema"]) => Route::SchemaText(id(number)?),
        ("GET", ["schemas", "ids", number, "subjects"]) => Route::SubjectsOfId(id(number)?),
        ("GET", ["schemas", "ids", number, "versions"]) => Route::VersionsOfId(id(number)?),
        ("GET", ["schemas", "guids", text]) => Route::Guid(guid(text)?),
        ("GET", ["schemas", "guids", text, "ids"]) => Route::IdsOfGuid(guid(text)?),
        ("GET", ["contexts"]) => Route::Contexts,
        ("DELETE", ["contexts", name]) => Route::DeleteContext(Subject::new(&context_name(name), "")),
        ("GET", ["subjects"]) => Route::Subjects,
        ("POST", ["subjects", name]) => Route::LookUp(subject(name)),
        ("DELETE", ["subjects", name]) => Route::DeleteSubject(subject(name)),
        ("GET", ["subjects", name, "metadata"]) => Route::ByMetadata(subject(name)),
        ("GET", ["subjects", name, "versions"]) => Route::Versions(subject(name)),
        ("POST", ["subjects", name, "versions"]) => Route::Register(subject(name)),
        ("GET", ["subjects", name, "versions", version]) => Route::Version(subject(name), which(version)?),
        ("DELETE", ["subjects", name, "versions", version]) => {
            Route::DeleteVersion(subject(name), which(version)?)
        }
        ("GET", ["subjects", name, "versions", version, "schema"]) => {
            Route::VersionText(subject(name), which(version)?)
        }
        ("GET", ["subjects", name, "versions", version, "referencedby"]) => {
            Route::ReferencedBy(subject(name), which(version)?)
        }
        ("POST", ["subjects", name, "versions", version, "tags"]) => {
            Route::Retag(subject(name), which(version)?)
        }
        ("POST", ["compatibility", "subjects", name, "versions"]) => Route::Check(subject(name), None),
        ("POST", ["compatibility", "subjects", name, "versions", version]) => {
            Route::Check(subject(name), Some(which(version)?))
        }
        ("GET", ["config", rest @ ..]) if rest.len() <= 1 => Route::Settings(scope(rest)),
        ("PUT", ["config", rest @ ..]) if rest.len() <= 1 => Route::UpdateSettings(scope(rest)),
        ("DELETE", ["config", rest @ ..]) if rest.len() <= 1 => Route::DeleteSettings(scope(rest)),
        ("GET", ["mode", rest @ ..]) if rest.len() <= 1 => Route::Mode(scope(rest)),
        ("PUT", ["mode", rest @ ..]) if rest.len() <= 1 => Route::SetMode(scope(rest)),
        ("DELETE", ["mode", rest @ ..]) if rest.len() <= 1 => Route::DeleteMode(scope(rest)),
        _ => return Ok(None),
    }))
}

/// Converts a context name to the form `.c`. Users may write `c`, `.c` or `:.c:`.
fn context_name(text: &str) -> String {
    let name = text.trim_matches(':');
    format!(".{}", name.strip_prefix('.').unwrap_or(name))
}

fn id(text: &str) -> Result<i32, Problem> {
    let not_found = |_| {
        Problem::new(
            Code::SchemaNotFound,
            format!("Schema {} not found: an id is a number.", shortened(text)),
        )
    };
    text.parse().map_err(not_found)
}

fn guid(text: &str) -> Result<[u8; 16], Problem> {
    let not_found = || {
        Problem::new(Code::SchemaNotFound, format!("Schema {} not found: that is no GUID.", shortened(text)))
    };
    parse_guid(text).ok_or_else(not_found)
}

fn which(text: &str) -> Result<Which, Problem> {
    match text.trim().parse::<i32>() {
        Ok(-1) => Ok(Which::Latest),
        Ok(number) if number > 0 => Ok(Which::Number(number)),
        _ if text.trim().eq_ignore_ascii_case("latest") => Ok(Which::Latest),
        _ => {
            let message = format!(
                "'{}' is not a version: use a number from 1 to {}, or latest.",
                shortened(text),
                i32::MAX
            );
            Err(Problem::new(Code::InvalidVersion, message))
        }
    }
}

/// Decodes percent-encoded text. Fails if an escape is malformed or the result is not UTF-8.
fn decode(text: &str) -> Result<String, Problem> {
    let malformed = || {
        let message =
            format!("'{}' is not percent-encoded UTF-8. Write a percent sign as %25.", shortened(text));
        Problem::new(Code::BadRequest, message)
    };
    let mut decoded = Vec::with_capacity(text.len());
    let mut bytes = text.bytes();
    while let Some(byte) = bytes.next() {
        if byte != b'%' {
            decoded.push(byte);
            continue;
        }
        let mut digit =
            || bytes.next().and_then(|digit| char::from(digit).to_digit(16)).ok_or_else(malformed);
        let value = digit()? * 16 + digit()?;
        decoded.push(u8::try_from(value).expect("two hexadecimal digits"));
    }
    String::from_utf8(decoded).map_err(|_| malformed())
}
