//! Tests that a node configured by the files in `deploy/` passes the health checks in those files.

use crate::broker::harness::TEST_TIMEOUT;
use crate::launcher::{Server, program};
use std::collections::BTreeMap;
use std::fs;
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::Command;

fn deploy_path(file: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../deploy").join(file)
}

fn read_deploy_file(file: &str) -> String {
    fs::read_to_string(deploy_path(file)).expect("the file exists in deploy/")
}

/// Returns the arguments of a Dockerfile instruction in exec form, without the program name.
fn instruction_args(dockerfile: &str, instruction: &str) -> Vec<String> {
    let line = dockerfile.lines().find(|line| line.starts_with(instruction)).expect("the entry exists");
    let list = &line[line.find('[').expect("the instruction uses the exec form")..];
    let args: Vec<String> = serde_json::from_str(list).expect("a JSON array of arguments");
    args.into_iter().filter(|arg| arg != "highwater").collect()
}

/// Returns the Highwater environment variables of a Compose service, including those of `x-settings`.
fn variables(compose: &str, service: &str) -> BTreeMap<String, String> {
    let mut variables = BTreeMap::new();
    let mut section = "";
    for line in compose.lines() {
        if !line.starts_with("    ") && line.trim_end().ends_with(':') || line.starts_with("x-") {
            section = line.trim().split(':').next().unwrap_or_default();
        }
        let applies_to_service = section == service || section == "x-settings";
        if let Some((name, value)) = line.trim().split_once(": ").filter(|_| applies_to_service)
            && name.starts_with("HIGHWATER_")
        {
            variables.insert(name.to_owned(), value.to_owned());
        }
    }
    assert!(variables.contains_key("HIGHWATER_LISTENERS"), "{variables:?}");
    variables
}

/// Returns a port that is currently unused.
fn free_port() -> String {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    listener.local_addr().expect("an address").port().to_string()
}

fn command(args: &[String], variables: &BTreeMap<String, String>) -> Command {
    let mut command = program();
    command.args(args).envs(variables);
    command
}

#[test]
fn compose_services_pass_the_docker_health_check() {
    let (dockerfile, compose) = (read_deploy_file("Dockerfile"), read_deploy_file("compose-cluster.yaml"));
    let dir = tempfile::tempdir().expect("a directory");
    let config = dir.path().join("server.properties");
    let admin = free_port();
    let settings = read_deploy_file("container.properties")
        .replace("/data", &dir.path().join("data").display().to_string())
        .replace("0.0.0.0:9644", &format!("127.0.0.1:{admin}"))
        .replace("0.0.0.0:9192", "127.0.0.1:0");
    fs::write(&config, settings).expect("the file is writable");
    let with_local_config = |args: Vec<String>| -> Vec<String> {
        let replace_path =
            |arg: String| arg.replace("/etc/highwater/server.properties", &config.display().to_string());
        args.into_iter().map(replace_path).collect()
    };
    let (serve, health) = (
        with_local_config(instruction_args(&dockerfile, "CMD")),
        with_local_config(instruction_args(&dockerfile, "HEALTHCHECK")),
    );
    let check = |variables: &BTreeMap<String, String>| {
        let output = command(&health, variables).output().expect("the check runs");
        (output.status.code(), String::from_utf8_lossy(&output.stderr).into_owned())
    };
    for service in ["node1", "node2", "node3"] {
        let mut variables = variables(&compose, service);
        // Run the node standalone, on free local ports.
        variables.retain(|name, _| !name.contains("CONTROLLER_QUORUM") && !name.contains("PEER"));
        let listeners = variables.get_mut("HIGHWATER_LISTENERS").expect("the service sets its listeners");
        *listeners = format!("HOST://127.0.0.1:{},INSIDE://127.0.0.1:{}", free_port(), free_port());
        let data = dir.path().join(service).display().to_string();
        variables.insert("HIGHWATER_LOG_DIRS".to_owned(), data);
        assert_eq!(check(&variables).0, Some(1), "the node has not started yet");
        let _node = Server::start(&mut command(&serve, &variables), TEST_TIMEOUT);
        assert_eq!(check(&variables), (Some(0), String::new()), "{service}");
    }
}

#[test]
fn kubernetes_probes_use_the_admin_endpoints() {
    let manifest = read_deploy_file("kubernetes.yaml");
    let paths: Vec<_> = manifest.lines().filter_map(|line| line.trim().strip_prefix("path: ")).collect();
    assert_eq!(paths, ["/syncz", "/livez", "/readyz"]);
    assert!(read_deploy_file("container.properties").contains("highwater.admin.listener=0.0.0.0:9644"));
    assert!(manifest.contains("containerPort: 9644"));
}
