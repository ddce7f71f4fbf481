//! The files of `deploy/`: a node that starts as they say is found by the health check that they name.

use crate::broker::harness::PATIENCE;
use crate::launcher::{Server, program};
use std::collections::BTreeMap;
use std::fs;
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::Command;

fn deploy(file: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../deploy").join(file)
}

fn text(file: &str) -> String {
    fs::read_to_string(deploy(file)).expect("a file of deploy/")
}

/// The arguments of an instruction of the Dockerfile in its JSON form, without the program's own name.
fn words(dockerfile: &str, instruction: &str) -> Vec<String> {
    let line = dockerfile.lines().find(|line| line.starts_with(instruction)).expect("it is there");
    let list = &line[line.find('[').expect("the form without a shell")..];
    let words: Vec<String> = serde_json::from_str(list).expect("a list of words");
    words.into_iter().filter(|word| word != "highwater").collect()
}

/// The settings that a service of a compose file adds, those of `x-settings` included.
fn variables(compose: &str, service: &str) -> BTreeMap<String, String> {
    let mut variables = BTreeMap::new();
    let mut section = "";
    for line in compose.lines() {
        if !line.starts_with("    ") && line.trim_end().ends_with(':') || line.starts_with("x-") {
            section = line.trim().split(':').next().unwrap_or_default();
        }
        let is_ours = section == service || section == "x-settings";
        if let Some((name, value)) = line.trim().split_once(": ").filter(|_| is_ours)
            && name.starts_with("HIGHWATER_")
        {
            variables.insert(name.to_owned(), value.to_owned());
        }
    }
    assert!(variables.contains_key("HIGHWATER_LISTENERS"), "{variables:?}");
    variables
}

/// A port that nobody has now.
fn free() -> String {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    listener.local_addr().expect("an address").port().to_string()
}

fn command(words: &[String], variables: &BTreeMap<String, String>) -> Command {
    let mut command = program();
    command.args(words).envs(variables);
    command
}

#[test]
fn the_containers_of_a_cluster_find_themselves_healthy() {
    let (dockerfile, compose) = (text("Dockerfile"), text("compose-cluster.yaml"));
    let dir = tempfile::tempdir().expect("a directory");
    let config = dir.path().join("server.properties");
    let admin = free();
    let settings = text("container.properties")
        .replace("/data", &dir.path().join("data").display().to_string())
        .replace("0.0.0.0:9644", &format!("127.0.0.1:{admin}"))
        .replace("0.0.0.0:9192", "127.0.0.1:0");
    fs::write(&config, settings).expect("room for a file");
    let here = |words: Vec<String>| -> Vec<String> {
        let place =
            |word: String| word.replace("/etc/highwater/server.properties", &config.display().to_string());
        words.into_iter().map(place).collect()
    };
    let (serve, health) = (here(words(&dockerfile, "CMD")), here(words(&dockerfile, "HEALTHCHECK")));
    let check = |variables: &BTreeMap<String, String>| {
        let output = command(&health, variables).output().expect("the check runs");
        (output.status.code(), String::from_utf8_lossy(&output.stderr).into_owned())
    };
    for service in ["node1", "node2", "node3"] {
        let mut variables = variables(&compose, service);
        // One node of them alone, on ports of this machine that are free.
        variables.retain(|name, _| !name.contains("CONTROLLER_QUORUM") && !name.contains("PEER"));
        let listeners = variables.get_mut("HIGHWATER_LISTENERS").expect("asserted");
        *listeners = format!("HOST://127.0.0.1:{},INSIDE://127.0.0.1:{}", free(), free());
        let data = dir.path().join(service).display().to_string();
        variables.insert("HIGHWATER_LOG_DIRS".to_owned(), data);
        assert_eq!(check(&variables).0, Some(1), "nobody is there yet");
        let _node = Server::start(&mut command(&serve, &variables), PATIENCE);
        assert_eq!(check(&variables), (Some(0), String::new()), "{service}");
    }
}

#[test]
fn what_kubernetes_asks_is_served() {
    let manifest = text("kubernetes.yaml");
    let paths: Vec<_> = manifest.lines().filter_map(|line| line.trim().strip_prefix("path: ")).collect();
    assert_eq!(paths, ["/syncz", "/livez", "/readyz"]);
    assert!(text("container.properties").contains("highwater.admin.listener=0.0.0.0:9644"));
    assert!(manifest.contains("containerPort: 9644"));
}
