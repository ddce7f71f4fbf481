//! Checks that every setting marked as implemented has an effect: production code must read the setting, and
//! must use the parsed value.

use super::{SourceFile, assert_none, is_production, sources};
use highwater_core::config::{
    BROKER, ConfigSchema, GROUP, SettingDefinition, SupportLevel, TOPIC, group_synonym, topic_synonyms,
};

/// The paths that declare settings and their synonyms. A setting's name in these files does not count as a use.
const DECLARATION_PATHS: [&str; 2] = ["core/src/config/tables/", "core/src/config/synonyms.rs"];

/// The files that define typed config structs. Each field's doc comment names, in backticks, the settings that
/// the field is parsed from.
const TYPED_CONFIG_PATHS: [&str; 5] = [
    "core/src/config/broker.rs",
    "core/src/config/share.rs",
    "core/src/config/tiering.rs",
    "core/src/config/topic.rs",
    "core/src/config/topic_tiering.rs",
];

fn implemented(schema: ConfigSchema) -> impl Iterator<Item = &'static SettingDefinition> {
    schema.definitions().filter(|definition| definition.class == SupportLevel::Implemented)
}

/// Returns the text of `source` without comment lines and test items.
fn production_code(source: &SourceFile) -> String {
    let lines = source.production_lines().into_iter().map(|(_, line)| line);
    lines.filter(|line| !line.trim_start().starts_with("//")).collect::<Vec<_>>().join("\n")
}

#[test]
fn every_implemented_setting_is_read() {
    let is_reader = |source: &&SourceFile| {
        is_production(source, &["core", "net-tcp", "node"])
            && !DECLARATION_PATHS.iter().any(|path| source.path.starts_with(path))
    };
    let code: String = sources().iter().filter(is_reader).map(production_code).collect();
    let is_named = |name: &str| code.contains(&format!("\"{name}\""));
    // A broker setting may serve as the default of a topic or group setting.
    let is_synonym = |name: &str| {
        implemented(TOPIC).any(|topic| topic_synonyms(topic.name).iter().any(|other| other.name == name))
            || implemented(GROUP).any(|group| group_synonym(group.name) == Some(name))
    };
    // The code builds the names of the bounds of settings such as `share.session.timeout.ms` at run time, so
    // they appear in no literal.
    let is_bound = |name: &str| {
        let rest = name.strip_prefix("group.").and_then(|name| name.split_once('.'));
        let bounded = rest.and_then(|(family, bound)| {
            let setting = bound.strip_prefix("min.").or_else(|| bound.strip_prefix("max."))?;
            GROUP
                .definition(&format!("{family}.{setting}"))
                .or_else(|| GROUP.definition(&format!("{family}.num.{setting}")))
        });
        bounded.is_some()
    };
    let unread: Vec<String> = [BROKER, TOPIC, GROUP]
        .into_iter()
        .flat_map(implemented)
        .map(|definition| definition.name)
        .filter(|name| !is_named(name) && !is_synonym(name) && !is_bound(name))
        .map(str::to_owned)
        .collect();
    assert_none("these settings are marked as implemented, but no code reads them", &unread);
}

#[test]
fn every_typed_setting_is_used() {
    let sources = sources();
    let is_production_code = |source: &&SourceFile| is_production(source, &["core", "net-tcp", "node"]);
    let code: String = sources.iter().filter(is_production_code).map(production_code).collect();
    let is_used = |field: &str| {
        let field_access = format!(".{field}");
        let uses = code.match_indices(&field_access).map(|(position, found)| &code[position + found.len()..]);
        let mut next = uses.map(|rest| rest.chars().next().unwrap_or(' '));
        next.any(|next| !next.is_alphanumeric() && !matches!(next, '_' | '('))
    };
    let mut unused = Vec::new();
    let mut fields = 0;
    for source in sources.iter().filter(|source| TYPED_CONFIG_PATHS.contains(&source.path.as_str())) {
        let mut comment = String::new();
        for line in source.text.lines().map(str::trim) {
            let field = line.strip_prefix("pub ").and_then(|line| line.split_once(": "));
            if let Some(text) = line.strip_prefix("///") {
                comment.push_str(text);
                continue;
            }
            let comment = std::mem::take(&mut comment);
            let Some((field, _)) = field.filter(|(field, _)| !field.contains([' ', '('])) else { continue };
            let mut settings = comment.split('`').skip(1).step_by(2).filter(|name| {
                let schemas = [BROKER, TOPIC, GROUP].into_iter();
                schemas.flat_map(implemented).any(|definition| definition.name == *name)
            });
            let Some(setting) = settings.next() else { continue };
            fields += 1;
            if !is_used(field) {
                unused.push(format!("{setting}, which {} stores in {field}", source.path));
            }
        }
    }
    assert!(fields > 80, "only {fields} fields name their settings in a doc comment");
    assert_none("these settings are marked as implemented, but no code uses their values", &unused);
}
