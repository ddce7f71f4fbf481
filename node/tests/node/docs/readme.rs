//! The commands of the README and of two pages of the manual, pasted in order into a shell whose home is empty.
//!
//! The lines that begin with `cargo` build, install and test the project itself; `.ci/run` runs those.

use super::root;
use crate::ports::cluster_ports;
use std::path::Path;
use std::process::Command;

const BINARY: &str = env!("CARGO_BIN_EXE_highwater");

#[test]
fn the_commands_of_the_readme_work_when_they_are_pasted_in_order() {
    let said = paste("README.md");
    for record in [r#"{"lat":52.52,"lon":13.40}"#, r#"{"lat":52.50,"lon":13.45}"#] {
        assert!(said.contains(record), "{record} is not consumed:\n{said}");
    }
}

#[test]
fn the_commands_about_schemas_work_when_they_are_pasted_in_order() {
    let said = paste("docs/schemas.md");
    let page = std::fs::read_to_string(root().join("docs/schemas.md")).expect("the page can be read");
    let refusal =
        page.split("```text\n").nth(1).and_then(|rest| rest.split("```").next()).expect("it shows output");
    for expected in
        [r#"{"item":"Margherita","cents":950}"#, refusal, "refused", "may follow version 1 at level FORWARD"]
    {
        assert!(said.contains(expected), "{expected} is missing:\n{said}");
    }
}

#[test]
fn the_commands_about_http_work_when_they_are_pasted_in_order() {
    let said = paste("docs/http.md");
    let page = std::fs::read_to_string(root().join("docs/http.md")).expect("the page can be read");
    let answer =
        page.split("```text\n").nth(1).and_then(|rest| rest.lines().next()).expect("it shows output");
    for expected in [answer, r#""error_code":200"#, r#"{"lat":52.53,"lon":13.41}"#] {
        assert!(said.contains(expected), "{expected} is missing:\n{said}");
    }
}

/// Runs the commands of a page, and returns their standard output.
fn paste(page: &str) -> String {
    let home = tempfile::tempdir().expect("a directory can be made");
    let port = cluster_ports();
    let blocks = blocks(&root().join(page)).concat();
    let commands: String =
        blocks.lines().filter(|line| !line.starts_with("cargo ")).collect::<Vec<_>>().join("\n");
    // The usual ports may be taken where the tests run.
    let commands = commands
        .replace("highwater serve", &format!("highwater serve --listen 127.0.0.1:{port}"))
        .replace("highwater dev ", &format!("highwater dev --port {port} "))
        .replace("127.0.0.1:8082", &format!("127.0.0.1:{}", port + 9))
        .replace("http.server 8000", "http.server 0")
        .replace("--schemas 127.0.0.1:8081", "--schemas 127.0.0.1:0");
    let programs = Path::new(BINARY).parent().expect("a program lies in a directory");
    let path = std::env::var("PATH").unwrap_or_default();
    let ran = Command::new("bash")
        // Whatever goes wrong, nothing stays behind.
        .args(["-ec", &format!("trap 'set +e; kill $(jobs -p) 2>/dev/null; wait' EXIT\n{commands}")])
        .env_clear()
        .env("HOME", home.path())
        .env("PATH", format!("{}:{path}", programs.display()))
        .env("HIGHWATER_BOOTSTRAP", format!("127.0.0.1:{port}"))
        .current_dir(home.path())
        .output()
        .expect("bash runs");
    let (said, complaints) = (String::from_utf8_lossy(&ran.stdout), String::from_utf8_lossy(&ran.stderr));
    assert!(ran.status.success(), "{}\n{said}\n{complaints}", ran.status);
    said.into_owned()
}

#[test]
fn the_integration_script_runs_what_the_readme_has_of_cargo() {
    let script = std::fs::read_to_string(root().join(".ci/run")).expect(".ci/run can be read");
    let blocks = blocks(&root().join("README.md")).concat();
    let mut commands = blocks.lines().filter(|line| line.starts_with("cargo ")).peekable();
    assert!(commands.peek().is_some(), "the README does not tell how to install and test");
    for line in commands {
        let command = line.split('#').next().unwrap_or(line).trim();
        assert!(script.contains(command), ".ci/run does not run `{command}`");
    }
}

/// The text of each block that is marked as shell commands.
fn blocks(page: &Path) -> Vec<String> {
    let text = std::fs::read_to_string(page).expect("the page can be read");
    let blocks = text.split("```sh\n").skip(1);
    blocks.map(|rest| rest.split("```").next().unwrap_or_default().to_owned()).collect()
}
