//! Parses an HTTP method and request target into a route and its parameters.

use crate::body::SubmittedSchema;
use crate::output::{JsonObjectWriter, json_array};
use crate::{RegistryApiError, RegistryErrorCode, RegistryResponse, output};
use bytes::Bytes;
use highwater_core::coordinator::schemas::Subject;
use highwater_schema::json::shortened;
use highwater_schema::{SchemaType, parse_guid};

/// The maximum size of a request body: the largest allowed schema, plus headroom for JSON escapes.
pub const BODY_BYTES_MAX: usize = 8 << 20;
/// The maximum length of a request target (path and query).
const TARGET_BYTES_MAX: usize = 16 << 10;

/// A request to the registry's REST API that matched a route.
#[derive(Debug)]
pub struct RegistryRequest {
    pub(crate) route: RegistryRoute,
    /// The schema context (a namespace of subjects) from a `/contexts/{context}/...` path prefix, if any. It
    /// applies to subject names that do not specify a context.
    pub(crate) context: Option<String>,
    query: Vec<(String, String)>,
    pub(crate) body: Bytes,
}

/// A subject version as selected in a request path: `latest` or a version number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum VersionSelector {
    Latest,
    Number(i32),
}

/// An endpoint of the REST API, with the parameters from its path.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum RegistryRoute {
    /// A route whose response does not depend on the registry's state. Holds the response body.
    StaticResponse(String),
    ClusterId,
    MaxIds,
    Usage(Subject, i32),
    HasHiddenSubjects,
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
    Version(Subject, VersionSelector),
    VersionText(Subject, VersionSelector),
    ReferencedBy(Subject, VersionSelector),
    ByMetadata(Subject),
    Lookup(Subject),
    Register(Subject),
    EditTags(Subject, VersionSelector),
    CheckCompatibility(Subject, Option<VersionSelector>),
    DeleteSubject(Subject),
    DeleteVersion(Subject, VersionSelector),
    Settings(Subject),
    UpdateSettings(Subject),
    DeleteSettings(Subject),
    Mode(Subject),
    SetMode(Subject),
    DeleteMode(Subject),
}

impl RegistryRequest {
    /// Matches the method and target to a route, and decodes the query. Checks the size of the body, but does
    /// not parse it yet.
    pub fn parse(method: &str, target: &str, body: Bytes) -> Result<Self, RegistryApiError> {
        if body.len() > BODY_BYTES_MAX {
            return Err(Self::body_too_large());
        }
        if target.len() > TARGET_BYTES_MAX {
            return Err(RegistryApiError::new(
                RegistryErrorCode::BadRequest,
                format!("A path may have {TARGET_BYTES_MAX} bytes with its query."),
            ));
        }
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let segments =
            path.trim_matches('/').split('/').map(percent_decode).collect::<Result<Vec<_>, _>>()?;
        let segments: Vec<&str> = segments.iter().map(String::as_str).collect();
        let (context, segments) = match &segments[..] {
            ["contexts", context, rest @ ..] if !rest.is_empty() => {
                (Some(normalize_context_name(context)), rest)
            }
            all => (None, all),
        };
        let default_context = context.as_deref().unwrap_or(Subject::DEFAULT_CONTEXT);
        let Some(route) = match_route(method, segments, default_context)? else {
            let has_route = |other: &&str| !matches!(match_route(other, segments, default_context), Ok(None));
            let allowed_methods: Vec<&str> =
                ["GET", "POST", "PUT", "DELETE"].into_iter().filter(has_route).collect();
            let path = shortened(path);
            return Err(if allowed_methods.is_empty() {
                RegistryApiError::new(
                    RegistryErrorCode::NoSuchRoute,
                    format!("The schema registry has no route {path}."),
                )
            } else {
                RegistryApiError::new(
                    RegistryErrorCode::WrongMethod,
                    format!("{path} takes only {}.", allowed_methods.join(", ")),
                )
            });
        };
        let pair = |pair: &str| {
            let pair = pair.replace('+', " ");
            let (name, value) = pair.split_once('=').unwrap_or((&pair, ""));
            Ok((percent_decode(name)?, percent_decode(value)?))
        };
        let query = query
            .split('&')
            .filter(|pair| !pair.is_empty())
            .map(pair)
            .collect::<Result<_, RegistryApiError>>()?;
        Ok(Self { route, context, query, body })
    }

    /// Returns the error for a body larger than [`BODY_BYTES_MAX`].
    pub fn body_too_large() -> RegistryApiError {
        RegistryApiError::new(
            RegistryErrorCode::BodyTooLarge,
            format!("A request may have {BODY_BYTES_MAX} bytes."),
        )
    }

    /// Returns the response if the route needs neither registry state nor authorization, and `None` otherwise.
    pub fn static_response(&self) -> Option<RegistryResponse> {
        if let RegistryRoute::StaticResponse(body) = &self.route {
            Some(RegistryResponse::ok(body))
        } else {
            None
        }
    }

    /// Whether the request is `GET /v1/metadata/id`, which queries the Kafka cluster id. The registry's state
    /// does not contain that id, so the broker must supply it to `cluster_id_response`.
    pub const fn is_cluster_id_query(&self) -> bool {
        matches!(self.route, RegistryRoute::ClusterId)
    }

    /// Builds the response to `GET /v1/metadata/id`, which reports the Kafka `cluster_id`, or an empty string
    /// for `None`. The registry's own cluster id in the response is always Confluent's default,
    /// `schema-registry`.
    pub fn cluster_id_response(cluster_id: Option<&str>) -> RegistryResponse {
        let clusters = JsonObjectWriter::new()
            .text("kafka-cluster", cluster_id.unwrap_or_default())
            .text("schema-registry-cluster", "schema-registry");
        let scope = JsonObjectWriter::new().value("path", "[]").value("clusters", clusters.finish());
        RegistryResponse::ok(JsonObjectWriter::new().text("id", "").value("scope", scope.finish()).finish())
    }

    /// Whether the request may modify the registry.
    pub fn is_write(&self) -> bool {
        matches!(self.route, RegistryRoute::Register(_)) || !self.is_idempotent()
    }

    /// Whether the request can safely be retried when its outcome is unknown. Reads can, and so can most
    /// registrations (see `SubmittedSchema::is_idempotent`). Other changes cannot: for example, a second
    /// deletion of `latest` would delete another version, and a delayed duplicate of a settings update would
    /// overwrite a newer update.
    pub fn is_idempotent(&self) -> bool {
        if let RegistryRoute::Register(_) = self.route {
            return SubmittedSchema::parse(&self.body).ok().is_none_or(|submitted| submitted.is_idempotent());
        }
        !matches!(
            self.route,
            RegistryRoute::DeleteSubject(_)
                | RegistryRoute::DeleteVersion(..)
                | RegistryRoute::UpdateSettings(_)
                | RegistryRoute::DeleteSettings(_)
                | RegistryRoute::EditTags(..)
                | RegistryRoute::SetMode(_)
                | RegistryRoute::DeleteMode(_)
        )
    }

    /// Whether the request fetches a schema by id or GUID. An id or GUID always refers to the same schema, so
    /// the broker may serve such a request from a cache or from stale registry state, if it finds the schema
    /// there. The state can be stale while the registry's leader has lost contact with the cluster and holds no
    /// lease.
    pub const fn is_lookup_by_id(&self) -> bool {
        matches!(self.route, RegistryRoute::Schema(_) | RegistryRoute::SchemaText(_) | RegistryRoute::Guid(_))
    }

    /// Whether the request may be expensive, because it can involve parsing a schema or building a listing.
    /// Only a read of one schema, version, configuration or mode counts as cheap, and only without `format` and
    /// `findTags`.
    pub(crate) fn is_costly(&self) -> bool {
        let is_single_lookup = self.is_lookup_by_id()
            || matches!(
                self.route,
                RegistryRoute::Version(..)
                    | RegistryRoute::VersionText(..)
                    | RegistryRoute::Settings(_)
                    | RegistryRoute::Mode(_)
            );
        let has_format = self.parameter("format").is_some_and(|format| !format.is_empty());
        !is_single_lookup || has_format || self.parameter("findTags").is_some()
    }

    /// Parses a subject name from a query parameter. An unqualified name belongs to the request's context.
    pub(crate) fn parse_subject(&self, text: &str) -> Subject {
        Subject::parse_in(self.context.as_deref().unwrap_or(Subject::DEFAULT_CONTEXT), text)
    }

    pub(crate) fn parameters<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a str> {
        self.query.iter().filter(move |(key, _)| key == name).map(|(_, value)| value.as_str())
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
    pub(crate) fn offset_and_limit(&self) -> Result<(usize, usize), RegistryApiError> {
        let number = |name: &str| match self.parameter(name).filter(|text| !text.is_empty()) {
            None => Ok(0),
            Some(text) => {
                text.parse::<i64>().map(|number| usize::try_from(number).unwrap_or(0)).map_err(|_| {
                    RegistryApiError::new(
                        RegistryErrorCode::BadRequest,
                        format!("{name} must be a whole number."),
                    )
                })
            }
        };
        let limit = number("limit")?;
        Ok((number("offset")?, if limit == 0 { usize::MAX } else { limit }))
    }

    /// Builds a JSON array response from the part of `items` that the `offset` and `limit` parameters select.
    pub(crate) fn paginated_response(
        &self,
        items: impl IntoIterator<Item = impl std::fmt::Display>,
    ) -> Result<RegistryResponse, RegistryApiError> {
        let (offset, limit) = self.offset_and_limit()?;
        Ok(RegistryResponse::ok(json_array(items.into_iter().skip(offset).take(limit))))
    }
}

/// Returns the route for `method` and the path `segments`, or `None` if no route matches. Unqualified subject
/// names belong to `context`. Fails if the path has an invalid parameter, or belongs to a feature of Confluent's
/// registry that this one lacks.
fn match_route(
    method: &str,
    segments: &[&str],
    context: &str,
) -> Result<Option<RegistryRoute>, RegistryApiError> {
    let subject = |text: &str| Subject::parse_in(context, text);
    let scope = |rest: &[&str]| subject(rest.first().unwrap_or(&""));
    Ok(Some(match (method, segments) {
        ("GET" | "POST", [""]) => RegistryRoute::StaticResponse("{}".to_owned()),
        ("GET", ["schemas", "types"]) => RegistryRoute::StaticResponse(json_array(
            SchemaType::ALL.map(|kind| output::json_string(kind.name())),
        )),
        // Confluent's serializers send this query first. If there are no associations, they derive subject
        // names from topic names.
        ("GET", ["associations", "resources" | "subjects", _, ..]) => {
            RegistryRoute::StaticResponse("[]".to_owned())
        }
        (_, [feature @ ("associations" | "exporters" | "dek-registry"), ..]) => {
            let message = format!(
                "This registry has no /{feature}. For that, run Confluent's registry on this cluster."
            );
            return Err(RegistryApiError::new(RegistryErrorCode::NoSuchRoute, message));
        }
        ("GET", ["v1", "metadata", "id"]) => RegistryRoute::ClusterId,
        ("GET", ["v1", "metadata", "maxIds"]) => RegistryRoute::MaxIds,
        ("GET", ["v1", "metadata", "usage", name, id]) => RegistryRoute::Usage(subject(name), parse_id(id)?),
        ("GET", ["v1", "metadata", "hasHiddenSubjects"]) => RegistryRoute::HasHiddenSubjects,
        ("GET", ["v1", "metadata", "version"]) => RegistryRoute::StaticResponse(
            JsonObjectWriter::new()
                .text("version", env!("CARGO_PKG_VERSION"))
                .text("commitId", "unknown")
                .finish(),
        ),
        ("GET", ["v1", "metadata", "deployment"]) => {
            RegistryRoute::StaticResponse(JsonObjectWriter::new().value("attributes", "[]").finish())
        }
        ("GET", ["schemas"]) => RegistryRoute::Schemas,
        ("GET", ["schemas", "ids", number]) => RegistryRoute::Schema(parse_id(number)?),
        ("GET", ["schemas", "ids", number, "schema"]) => RegistryRoute::SchemaText(parse_id(number)?),
        ("GET", ["schemas", "ids", number, "subjects"]) => RegistryRoute::SubjectsOfId(parse_id(number)?),
        ("GET", ["schemas", "ids", number, "versions"]) => RegistryRoute::VersionsOfId(parse_id(number)?),
        ("GET", ["schemas", "guids", text]) => RegistryRoute::Guid(parse_guid_segment(text)?),
        ("GET", ["schemas", "guids", text, "ids"]) => RegistryRoute::IdsOfGuid(parse_guid_segment(text)?),
        ("GET", ["contexts"]) => RegistryRoute::Contexts,
        ("DELETE", ["contexts", name]) => {
            RegistryRoute::DeleteContext(Subject::new(&normalize_context_name(name), ""))
        }
        ("GET", ["subjects"]) => RegistryRoute::Subjects,
        ("POST", ["subjects", name]) => RegistryRoute::Lookup(subject(name)),
        ("DELETE", ["subjects", name]) => RegistryRoute::DeleteSubject(subject(name)),
        ("GET", ["subjects", name, "metadata"]) => RegistryRoute::ByMetadata(subject(name)),
        ("GET", ["subjects", name, "versions"]) => RegistryRoute::Versions(subject(name)),
        ("POST", ["subjects", name, "versions"]) => RegistryRoute::Register(subject(name)),
        ("GET", ["subjects", name, "versions", version]) => {
            RegistryRoute::Version(subject(name), parse_version_selector(version)?)
        }
        ("DELETE", ["subjects", name, "versions", version]) => {
            RegistryRoute::DeleteVersion(subject(name), parse_version_selector(version)?)
        }
        ("GET", ["subjects", name, "versions", version, "schema"]) => {
            RegistryRoute::VersionText(subject(name), parse_version_selector(version)?)
        }
        ("GET", ["subjects", name, "versions", version, "referencedby"]) => {
            RegistryRoute::ReferencedBy(subject(name), parse_version_selector(version)?)
        }
        ("POST", ["subjects", name, "versions", version, "tags"]) => {
            RegistryRoute::EditTags(subject(name), parse_version_selector(version)?)
        }
        ("POST", ["compatibility", "subjects", name, "versions"]) => {
            RegistryRoute::CheckCompatibility(subject(name), None)
        }
        ("POST", ["compatibility", "subjects", name, "versions", version]) => {
            RegistryRoute::CheckCompatibility(subject(name), Some(parse_version_selector(version)?))
        }
        ("GET", ["config", rest @ ..]) if rest.len() <= 1 => RegistryRoute::Settings(scope(rest)),
        ("PUT", ["config", rest @ ..]) if rest.len() <= 1 => RegistryRoute::UpdateSettings(scope(rest)),
        ("DELETE", ["config", rest @ ..]) if rest.len() <= 1 => RegistryRoute::DeleteSettings(scope(rest)),
        ("GET", ["mode", rest @ ..]) if rest.len() <= 1 => RegistryRoute::Mode(scope(rest)),
        ("PUT", ["mode", rest @ ..]) if rest.len() <= 1 => RegistryRoute::SetMode(scope(rest)),
        ("DELETE", ["mode", rest @ ..]) if rest.len() <= 1 => RegistryRoute::DeleteMode(scope(rest)),
        _ => return Ok(None),
    }))
}

/// Converts a context name to its canonical form with one leading dot. For example, `sales`, `.sales` and
/// `:.sales:` all become `.sales`.
fn normalize_context_name(text: &str) -> String {
    let name = text.trim_matches(':');
    format!(".{}", name.strip_prefix('.').unwrap_or(name))
}

fn parse_id(text: &str) -> Result<i32, RegistryApiError> {
    let not_found = |_| {
        RegistryApiError::new(
            RegistryErrorCode::SchemaNotFound,
            format!("Schema {} not found: an id is a number.", shortened(text)),
        )
    };
    text.parse().map_err(not_found)
}

fn parse_guid_segment(text: &str) -> Result<[u8; 16], RegistryApiError> {
    let not_found = || {
        RegistryApiError::new(
            RegistryErrorCode::SchemaNotFound,
            format!("Schema {} not found: that is no GUID.", shortened(text)),
        )
    };
    parse_guid(text).ok_or_else(not_found)
}

fn parse_version_selector(text: &str) -> Result<VersionSelector, RegistryApiError> {
    match text.trim().parse::<i32>() {
        Ok(-1) => Ok(VersionSelector::Latest),
        Ok(number) if number > 0 => Ok(VersionSelector::Number(number)),
        _ if text.trim().eq_ignore_ascii_case("latest") => Ok(VersionSelector::Latest),
        _ => {
            let message = format!(
                "'{}' is not a version: use a number from 1 to {}, or latest.",
                shortened(text),
                i32::MAX
            );
            Err(RegistryApiError::new(RegistryErrorCode::InvalidVersion, message))
        }
    }
}

/// Decodes percent-encoded text. Fails if an escape is malformed or the result is not UTF-8.
fn percent_decode(text: &str) -> Result<String, RegistryApiError> {
    let malformed = || {
        let message =
            format!("'{}' is not percent-encoded UTF-8. Write a percent sign as %25.", shortened(text));
        RegistryApiError::new(RegistryErrorCode::BadRequest, message)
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
