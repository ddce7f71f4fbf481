//! Runs the commands of the README and of two manual pages in order, in a shell with an empty home directory.
//!
//! The lines that begin with `cargo` build, install and test the project itself; `.ci/run` runs those.

use super::root;
use crate::ports::cluster_ports;
use std::path::Path;
use std::process::Command;

const BINARY: &str = env!("CARGO_BIN_EXE_highwater");

#[test]
fn the_commands_of_the_readme_work_when_they_are_pasted_in_order() {
    let stdout = run_page_commands("README.md");
    for record in [r#"{"lat":52.52,"lon":13.40}"#, r#"{"lat":52.50,"lon":13.45}"#] {
        assert!(stdout.contains(record), "{record} is not consumed:\n{stdout}");
    }
}

#[test]
fn the_commands_about_schemas_work_when_they_are_pasted_in_order() {
    let stdout = run_page_commands("docs/schemas.md");
    let page = std::fs::read_to_string(root().join("docs/schemas.md")).expect("the page can be read");
    let refusal = page
        .split("```text\n")
        .nth(1)
        .and_then(|rest| rest.split("```").next())
        .expect("the page has an output block");
    for expected in
        [r#"{"item":"Margherita","cents":950}"#, refusal, "refused", "may follow version 1 at level FORWARD"]
    {
        assert!(stdout.contains(expected), "{expected} is missing:\n{stdout}");
    }
}

#[test]
fn the_commands_about_http_work_when_they_are_pasted_in_order() {
    let stdout = run_page_commands("docs/http.md");
    let page = std::fs::read_to_string(root().join("docs/http.md")).expect("the page can be read");
    let response = page
        .split("```text\n")
        .nth(1)
        .and_then(|rest| rest.lines().next())
        .expect("the page has an output block");
    for expected in [response, r#""error_code":200"#, r#"{"lat":52.53,"lon":13.41}"#] {
        assert!(stdout.contains(expected), "{expected} is missing:\n{stdout}");
    }
}

/// Runs the commands of a page, and returns their standard output.
fn run_page_commands(page: &str) -> String {
    let home = tempfile::tempdir().expect("a directory can be made");
    let port = cluster_ports();
    let blocks = blocks(&root().join(page)).concat();
    let commands: String =
        blocks.lines().filter(|line| !line.starts_with("cargo ")).collect::<Vec<_>>().join("\n");
    // The default ports may be in use on the test machine.
    let commands = commands
        .replace("highwater serve", &format!("highwater serve --listen 127.0.0.1:{port}"))
        .replace("highwater dev ", &format!("highwater dev --port {port} "))
        .replace("127.0.0.1:8082", &format!("127.0.0.1:{}", port + 9))
        .replace("http.server 8000", "http.server 0")
        .replace("--schemas 127.0.0.1:8081", "--schemas 127.0.0.1:0");
    let bin_dir = Path::new(BINARY).parent().expect("the binary has a parent directory");
    let path = std::env::var("PATH").unwrap_or_default();
    let output = Command::new("bash")
        // The trap stops all background jobs, even after a failure.
        .args(["-ec", &format!("trap 'set +e; kill $(jobs -p) 2>/dev/null; wait' EXIT\n{commands}")])
        .env_clear()
        .env("HOME", home.path())
        .env("PATH", format!("{}:{path}", bin_dir.display()))
        .env("HIGHWATER_BOOTSTRAP", format!("127.0.0.1:{port}"))
        .current_dir(home.path())
        .output()
        .expect("bash runs");
    let (stdout, stderr) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    assert!(output.status.success(), "{}\n{stdout}\n{stderr}", output.status);
    stdout.into_owned()
}

#[test]
fn ci_runs_every_cargo_command_of_the_readme() {
    let script = std::fs::read_to_string(root().join(".ci/run")).expect(".ci/run can be read");
    let blocks = blocks(&root().join("README.md")).concat();
    let mut commands = blocks.lines().filter(|line| line.starts_with("cargo ")).peekable();
    assert!(commands.peek().is_some(), "the README does not explain how to install and test");
    for line in commands {
        let command = line.split('#').next().unwrap_or(line).trim();
        assert!(script.contains(command), ".ci/run does not run `{command}`");
    }
}

/// Returns the content of each `sh` code block.
fn blocks(page: &Path) -> Vec<String> {
    let text = std::fs::read_to_string(page).expect("the page can be read");
    let blocks = text.split("```sh\n").skip(1);
    blocks.map(|rest| rest.split("```").next().unwrap_or_default().to_owned()).collect()
}
