//! Checks whether a schema is compatible with the versions of its subject.

use crate::draft::{Draft, Drafts};
use crate::review::{Earlier, Review, ReviewFinding};
use crate::{Registry, RegistryError};
use highwater_cluster_client::CliError;
use highwater_schema::{CompatibilityLevel, Schema};
use serde::Serialize;

/// The result of a compatibility check.
#[derive(Debug, Serialize)]
pub struct Verdict {
    pub is_compatible: bool,
    level: String,
    /// The versions or the file that the schema was compared with.
    pub against: Vec<String>,
    /// The subject's version that has this schema already.
    pub registered_as: Option<i32>,
    #[serde(flatten)]
    pub review: Review,
    /// The registry's messages, if it rejects a schema that the local check accepts.
    objections: Vec<String>,
    /// The imports that would get a new version. An incompatible import makes this schema incompatible too.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    imports: Vec<ImportVerdict>,
}

#[derive(Debug, Serialize)]
struct ImportVerdict {
    file: String,
    subject: String,
    #[serde(flatten)]
    verdict: Verdict,
}

impl Verdict {
    fn of(level: CompatibilityLevel, new: &Schema, earlier: &[Earlier]) -> Self {
        let review = Review::of(level, new, earlier);
        Self {
            is_compatible: review.problems.is_empty(),
            level: level.to_string(),
            against: earlier.iter().map(|it| it.name.clone()).collect(),
            registered_as: None,
            review,
            objections: Vec::new(),
            imports: Vec::new(),
        }
    }

    /// Checks compatibility and the validation rules for new schemas. Skips validation if the latest earlier schema
    /// fails it too, because its registry evidently does not enforce those rules.
    pub fn validated(level: CompatibilityLevel, new: &Schema, earlier: &[Earlier]) -> Self {
        let mut verdict = Self::of(level, new, earlier);
        let is_validated = earlier.last().is_none_or(|last| last.schema.validate().is_ok());
        if is_validated && let Err(invalid) = new.validate() {
            verdict.is_compatible = false;
            verdict.review.problems.push(ReviewFinding {
                against: "the rules for new schemas".to_owned(),
                code: "INVALID_SCHEMA",
                path: String::new(),
                text: invalid.to_string(),
                problem: invalid.message,
                cure: None,
            });
        }
        verdict
    }

    /// Checks a file and its imports at `level`, or by default at each subject's level.
    pub async fn of_all(
        registry: &Registry,
        drafts: &Drafts,
        level: Option<CompatibilityLevel>,
    ) -> Result<Self, RegistryError> {
        let judge = async |draft: &Draft| match level {
            Some(level) => Self::at_level(registry, draft, level).await,
            None => Self::of_subject(registry, draft).await,
        };
        let mut whole = judge(&drafts.main).await?;
        for draft in &drafts.imports {
            let verdict = judge(draft).await?;
            whole.is_compatible &= verdict.is_compatible;
            whole.imports.push(ImportVerdict {
                file: draft.name.clone(),
                subject: draft.subject.clone(),
                verdict,
            });
        }
        Ok(whole)
    }

    async fn at_level(
        registry: &Registry,
        draft: &Draft,
        level: CompatibilityLevel,
    ) -> Result<Self, RegistryError> {
        Ok(Self::validated(level, &draft.schema, &registry.earlier(&draft.subject, level).await?))
    }

    /// Predicts how the registry would respond to a producer that registers this schema.
    pub async fn of_subject(registry: &Registry, draft: &Draft) -> Result<Self, RegistryError> {
        let Draft { subject, definition, schema, .. } = draft;
        let level = registry.level_of_versions(subject).await?;
        if draft.has_pending_imports() {
            return Self::at_level(registry, draft, level).await;
        }
        if let Some(known) = registry.look_up(subject, definition, false).await? {
            return Ok(Self { registered_as: Some(known.version), ..Self::of(level, schema, &[]) });
        }
        let earlier = registry.earlier(subject, level).await?;
        let new = schema.clone();
        let mut verdict = registry.on_thread(move || Self::of(level, &new, &earlier)).await?;
        // The registry is authoritative: it may have other rules, or compare only within a compatibility group.
        let objections = match registry.objections(subject, definition).await {
            // Some registries check nothing for a subject without versions.
            Err(error) if verdict.against.is_empty() && error.is_not_found() => None,
            response => response?,
        };
        match objections {
            None => verdict.review.warnings.append(&mut verdict.review.problems),
            Some(objections) if verdict.is_compatible => {
                verdict.is_compatible = false;
                verdict.objections = objections;
                return Ok(verdict);
            }
            Some(_) => {}
        }
        verdict.is_compatible = verdict.review.problems.is_empty();
        Ok(verdict)
    }

    /// Formats the verdicts on the imports, then this one. `subject` is `None` when two files were compared.
    pub fn text(&self, file: &str, subject: Option<&str>) -> String {
        let imports: String =
            self.imports.iter().map(|it| it.verdict.text(&it.file, Some(&it.subject))).collect();
        format!("{imports}{}\n{}", self.headline(file, subject), self.details())
    }

    /// Fails if the schema or an import has changes that the level allows but that can corrupt data, unless the user has
    /// accepted them with `force`. The registry's REST API accepts such changes, as Confluent's does.
    pub fn check_warnings(&self, force: bool) -> Result<(), CliError> {
        let verdicts = self.imports.iter().map(|it| &it.verdict).chain([self]);
        let warnings = verdicts.flat_map(|it| &it.review.warnings);
        let lines = String::from_iter(warnings.map(|it| format!("  {}\n", it.text)));
        // An incompatible schema is refused for its errors, which no flag accepts.
        if force || lines.is_empty() || !self.is_compatible {
            return Ok(());
        }
        Err(CliError::new(format!(
            "the change passes the compatibility rules, but can corrupt data\n{lines}  to accept it anyway, add --force"
        )))
    }

    /// A line for each problem and each warning.
    fn details(&self) -> String {
        let line = |label: &str, remark: &ReviewFinding| match self.against.len() {
            1 => format!("  {label}: {}\n", remark.text),
            _ => format!("  {label} against {}: {}\n", remark.against, remark.text),
        };
        let problems = self.review.problems.iter().map(|remark| line("error", remark));
        let objections = self.objections.iter().map(|text| format!("  the registry says: {text}\n"));
        problems.chain(objections).chain(self.review.warnings.iter().map(|it| line("warning", it))).collect()
    }

    /// The verdict on `file` in a sentence.
    fn headline(&self, file: &str, subject: Option<&str>) -> String {
        if let Some(refused) = self.imports.iter().find(|it| !it.verdict.is_compatible) {
            return format!("{file} may not be registered, because it imports {}", refused.file);
        }
        let earlier = match (subject, &self.against[..], self.registered_as) {
            (Some(subject), _, Some(version)) => return format!("{file} is version {version} of {subject}"),
            (Some(subject), [], None) if !self.is_compatible => {
                return format!("{file} may not be the first version of {subject}");
            }
            (Some(subject), [], None) => {
                return format!("{file} is valid, and {subject} has no versions yet");
            }
            (Some(subject), [one], None) => format!("{one} of {subject}"),
            (Some(subject), all, None) => format!("the {} versions of {subject}", all.len()),
            (None, files, _) => files.join(", "),
        };
        let may = if self.is_compatible { "may" } else { "may not" };
        format!("{file} {may} follow {earlier} at level {}", self.level)
    }
}
