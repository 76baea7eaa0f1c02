//! systemd notifications, the Dockerfile and the files in `deploy/`. `scripts/release/check-deploy.sh` has the checks that need
//! Helm or container tools.

use std::fs;
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::net::{SocketAddr as SocketName, UnixDatagram};
use std::process::{Command, Output};
use std::time::Duration;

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

/// Covers both forms of `NOTIFY_SOCKET` for a `Type=notify` service: a path and an abstract name.
#[test]
fn systemd_is_notified_of_readiness_reloads_and_shutdown() {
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
            ready.starts_with("READY=1\nSTATUS=listening; the status page is at http://127.0.0.1:"),
            "{ready}"
        );
        sizegate.process().signal("HUP");
        assert_eq!(hear(), "RELOADING=1");
        assert_eq!(hear(), "READY=1\nSTATUS=the configuration was reloaded");
        let file = sizegate.process().dir().join("sizegate.yaml");
        fs::write(&file, "mood: enforce\n").unwrap();
        sizegate.process().signal("HUP");
        assert_eq!(hear(), "RELOADING=1");
        assert!(hear().starts_with("READY=1\nSTATUS=the changed configuration is invalid"));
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
fn the_dockerfile_copies_every_file_that_the_cargo_manifest_needs() {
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
