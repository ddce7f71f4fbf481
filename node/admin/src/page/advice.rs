//! Adapts messages that the web UI shares with the commands, because a form or a request has no command-line flags.

/// Advice on a flag, and its equivalent in the web UI and its API.
const REPLACEMENTS: [(&str, &str); 6] = [
    ("name topics with --topic", "choose a topic"),
    (": --all sends them again", ": `highwater dlq redrive --all` sends them again"),
    (
        "each line must be one document: `jq -c` makes it so, and --raw takes a whole file",
        "the JSON document is incomplete",
    ),
    (
        "--message and --key-message name another",
        "name another Protobuf message (`message` or `key_message`)",
    ),
    ("add --avro-json standard", "set Avro JSON (`avro_json`) to standard"),
    (
        "--schema-registry URL names another registry",
        "the node can be configured to use an external registry",
    ),
];

/// Rewords advice on flags, and removes the lines that only explain a flag without an equivalent.
pub(super) fn for_web(message: &str) -> String {
    let reworded =
        REPLACEMENTS.iter().fold(message.to_owned(), |text, (flag, field)| text.replace(flag, field));
    Vec::from_iter(reworded.split('\n').filter(|line| !line.starts_with("  --"))).join("\n")
}
