//! Running it: health checks, replicas behind a load balancer, upgrades that nobody notices, and the files in
//! `deploy/`. What needs Helm and container tools is in `scripts/check-deploy.sh`.

use std::fs;
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::net::{SocketAddr as SocketName, UnixDatagram};
use std::process::{Command, Output};
use std::time::Duration;

use serde_json::{Value, json};
use sizegate_config::AcceptedValue;
use sizegate_test_support::process::new_dir;
use sizegate_test_support::sizegate::program;
use sizegate_test_support::{Sizegate, ports, programs, unique};

pub const PATIENCE: Duration = Duration::from_secs(60);

pub fn check(arguments: &[&str], env: &[(&str, String)]) -> Output {
    Command::new(program())
        .arg("check")
        .args(arguments)
        .envs(env.iter().map(|(key, value)| (key, value)))
        .output()
        .unwrap()
}

/// What systemd reads of a service of `Type=notify`: by a path, and by an abstract name.
#[test]
fn systemd_is_told_of_ready_reloading_and_stopping() {
    let dir = new_dir("notify");
    let path = dir.join("s");
    let name = format!("sizegate-{}", unique("notify"));
    let of_name = SocketName::from_abstract_name(&name).unwrap();
    for (socket, told) in [
        (
            UnixDatagram::bind(&path).unwrap(),
            path.display().to_string(),
        ),
        (
            UnixDatagram::bind_addr(&of_name).unwrap(),
            format!("@{name}"),
        ),
    ] {
        socket.set_read_timeout(Some(PATIENCE)).unwrap();
        let hear = || {
            let mut datagram = [0; 1_024];
            let bytes = socket.recv(&mut datagram).unwrap();
            String::from_utf8_lossy(&datagram[..bytes]).into_owned()
        };
        // It does not wait for Kafka.
        let nobody = format!("127.0.0.1:{}", ports::free_ports(1));
        let mut sizegate = Sizegate::before(&nobody)
            .env("NOTIFY_SOCKET", &told)
            .start_unready();
        let ready = hear();
        assert!(
            ready.starts_with("READY=1\nSTATUS=listening; the page is at http://127.0.0.1:"),
            "{ready}"
        );
        sizegate.process().signal("HUP");
        assert_eq!(hear(), "RELOADING=1");
        assert_eq!(hear(), "READY=1\nSTATUS=the configuration was reloaded");
        let file = sizegate.process().dir().join("sizegate.yaml");
        fs::write(&file, "mood: enforce\n").unwrap();
        sizegate.process().signal("HUP");
        assert_eq!(hear(), "RELOADING=1");
        assert!(hear().starts_with("READY=1\nSTATUS=the changed configuration has a mistake"));
        sizegate.process().signal("TERM");
        // It may have found the changed file by itself before the signal came: then it reloads twice.
        let mut heard = hear();
        for again in ["RELOADING=1", "READY=1\nSTATUS=the changed configuration"] {
            if heard.starts_with(again) {
                heard = hear();
            }
        }
        assert!(heard.starts_with("STOPPING=1\n"), "{heard}");
        assert_eq!(sizegate.process().wait(PATIENCE), Some(0));
    }
    fs::remove_dir_all(dir).unwrap();
}

/// `config` in the chart's schema, made of the table of all keys.
fn schema_of_the_config() -> Value {
    let mut root = json!({"type": "object", "additionalProperties": false, "properties": {}});
    root["description"] = "sizegate's own config file: config/sizegate.yaml".into();
    for key in sizegate_config::key_table() {
        let mut at = &mut root;
        for part in key.path.split('.') {
            let place = match part.strip_suffix("[]") {
                Some(list) => &mut at["properties"][list]["items"],
                None => &mut at["properties"][part],
            };
            // Of a section that may be a word, the section.
            at = if place["anyOf"].is_array() {
                &mut place["anyOf"][0]
            } else {
                place
            };
        }
        let section = json!({"type": "object", "additionalProperties": false, "properties": {}});
        let one = match &key.takes {
            AcceptedValue::Section => section,
            AcceptedValue::Options => {
                json!({"type": "object", "additionalProperties": {"type": ["string", "number", "boolean"]}})
            }
            AcceptedValue::SectionOr(words) => {
                json!({"anyOf": [section, {"type": ["boolean", "string"]}], "description": words})
            }
            AcceptedValue::Text(allowed) => text_schema(allowed),
        };
        let is_of_texts = matches!(key.takes, AcceptedValue::Text(_));
        *at = match (key.is_list, is_of_texts) {
            (false, _) => one,
            (true, false) => json!({"type": "array", "items": one}),
            // `a,b` is a list, too.
            (true, true) => {
                json!({"type": ["array", "string", "number"], "items": {"type": ["string", "number"]}, "description": one["description"]})
            }
        };
    }
    root
}

/// One of a few words is told by its words, all else by what it is in words: sizegate itself checks the rest.
fn text_schema(allowed: &str) -> Value {
    let words: Vec<&str> = allowed.split('`').skip(1).step_by(2).collect();
    let between: String = allowed.split('`').step_by(2).collect();
    let is_closed = !words.is_empty() && between.replace(" or ", "").replace(", ", "").is_empty();
    if is_closed && words == ["true", "false"] {
        return json!({"type": ["boolean", "string"], "description": allowed});
    }
    if is_closed {
        // `${VAR}` becomes one of them later.
        return json!({"anyOf": [{"enum": words}, {"type": "string", "pattern": "\\$\\{"}], "description": allowed});
    }
    json!({"type": ["string", "number", "boolean"], "description": allowed})
}

#[test]
fn the_charts_schema_knows_every_key_of_the_config_and_what_it_takes() {
    let file = programs::repo().join("deploy/helm/sizegate/values.schema.json");
    let schema: Value = serde_json::from_str(&fs::read_to_string(file).unwrap()).unwrap();
    let expected = schema_of_the_config();
    assert_eq!(
        schema["properties"]["config"], expected,
        "as it should be:\n{expected}"
    );
}

/// The lines of a block below `key: |`, their indent taken off.
fn block(text: &str, key: &str) -> String {
    let mut lines = text
        .lines()
        .skip_while(|line| line.trim() != format!("{key}: |"));
    let head = lines.next().unwrap_or_else(|| panic!("no {key}"));
    let indent = head.len() - head.trim_start().len();
    let inside =
        |line: &&str| line.trim().is_empty() || line.len() - line.trim_start().len() > indent;
    lines
        .take_while(inside)
        .map(|line| format!("{}\n", line.get(indent + 2..).unwrap_or_default()))
        .collect()
}

#[test]
fn the_chart_the_image_and_the_sidecar_have_the_workspaces_version() {
    let version = env!("CARGO_PKG_VERSION");
    let chart = "deploy/helm/sizegate/Chart.yaml";
    for (path, line) in [
        (chart, format!("version: {version}")),
        (chart, format!("appVersion: \"{version}\"")),
        ("Dockerfile", format!("ARG VERSION={version}")),
        (
            "deploy/kubernetes/sidecar.yaml",
            format!("image: sizegate:{version}"),
        ),
    ] {
        let text = fs::read_to_string(programs::repo().join(path)).unwrap();
        let mut lines = text.lines().map(str::trim);
        assert!(lines.any(|found| found == line), "{path} lacks `{line}`");
    }
}

/// Copies the files that the Dockerfile copies and lets Cargo load them, because the tests have no container engine.
#[test]
fn the_image_is_built_from_all_that_the_manifest_names() {
    let repo = programs::repo();
    let read = |name: &str| fs::read_to_string(repo.join(name)).unwrap();
    let (dockerfile, ignored) = (read("Dockerfile"), read(".dockerignore"));
    let context: Vec<&str> = ignored
        .lines()
        .filter_map(|line| line.strip_prefix('!'))
        .collect();
    let dir = new_dir("image-context");
    let copies = dockerfile
        .lines()
        .take_while(|line| !line.starts_with("RUN "));
    for copy in copies.filter_map(|line| line.strip_prefix("COPY ")) {
        let (from, to) = copy.rsplit_once(' ').unwrap();
        for pattern in from.split(' ') {
            assert!(context.contains(&pattern), ".dockerignore hides {pattern}");
        }
        let to = dir.join(to);
        fs::create_dir_all(to.parent().unwrap()).unwrap();
        if copy.ends_with('/') {
            fs::create_dir_all(&to).unwrap();
        }
        let copied = Command::new("sh")
            .args(["-c", &format!("cp -r {from} '{}'", to.display())])
            .current_dir(repo)
            .status();
        assert!(copied.unwrap().success(), "COPY {copy}");
    }
    let asked = Command::new(env!("CARGO"))
        .args(["metadata", "--no-deps", "--offline", "--format-version=1"])
        .current_dir(&dir)
        .output()
        .unwrap();
    assert!(asked.status.success(), "{asked:?}");
    fs::remove_dir_all(dir).unwrap();
}

#[test]
fn every_configuration_in_deploy_and_in_the_guide_is_accepted() {
    let read = |path: &str| fs::read_to_string(programs::repo().join(path)).unwrap();
    // The guide shows rules alone.
    let guide = read("docs/limits.md");
    let (_, shown) = guide.split_once("```yaml\n").expect("an example");
    let (rules, _) = shown.split_once("```").expect("its end");
    for (path, config) in [
        (
            "deploy/compose/sizegate.yaml",
            read("deploy/compose/sizegate.yaml"),
        ),
        (
            "deploy/systemd/sizegate.yaml",
            read("deploy/systemd/sizegate.yaml"),
        ),
        (
            "deploy/kubernetes/sidecar.yaml",
            block(&read("deploy/kubernetes/sidecar.yaml"), "sizegate.yaml"),
        ),
        (
            "docs/limits.md",
            format!("cluster: {{bootstrap_servers: [b:9092]}}\n{rules}"),
        ),
    ] {
        let dir = new_dir("deploy");
        let file = dir.join("sizegate.yaml");
        fs::write(&file, &config).unwrap();
        let output = check(&["--config", &file.display().to_string()], &[]);
        assert!(
            output.status.success(),
            "{path}: {}\n{config}",
            String::from_utf8_lossy(&output.stderr)
        );
        fs::remove_dir_all(dir).unwrap();
    }
}
