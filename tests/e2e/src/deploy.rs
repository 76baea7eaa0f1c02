//! Tests systemd notifications, the Dockerfile and the files in `deploy/`. The checks that need
//! Helm or container tools are in `scripts/release/check-deploy.sh`.

mod dockerfile;
mod gc_unit;
mod terminal;
mod version;

use std::fs;
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::net::{SocketAddr as SocketName, UnixDatagram};
use std::process::{Command, Output};

use sizegate_test_support::certs::Certs;
use sizegate_test_support::process::new_dir;
use sizegate_test_support::sizegate::program;
use sizegate_test_support::{HANG_TIMEOUT, Sizegate, ports, programs, unique};

pub fn check(arguments: &[&str], env: &[(&str, String)]) -> Output {
    Command::new(program())
        .arg("check")
        .args(arguments)
        .envs(env.iter().map(|(key, value)| (key, value)))
        .output()
        .unwrap()
}

fn notification(socket: &UnixDatagram) -> String {
    socket.set_read_timeout(Some(HANG_TIMEOUT)).unwrap();
    let mut datagram = [0; 1_024];
    let bytes = socket.recv(&mut datagram).unwrap();
    String::from_utf8_lossy(&datagram[..bytes]).into_owned()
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
        let hear = || notification(&socket);
        // sizegate notifies systemd without waiting for Kafka.
        let nobody = format!("127.0.0.1:{}", ports::free_ports(1));
        let mut sizegate = Sizegate::builder(&nobody)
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
        // If sizegate detected the changed file before SIGHUP arrived, it reloads twice.
        let mut heard = hear();
        for again in ["RELOADING=1", "READY=1\nSTATUS=the changed configuration"] {
            if heard.starts_with(again) {
                heard = hear();
            }
        }
        assert!(heard.starts_with("STOPPING=1\n"), "{heard}");
        assert_eq!(sizegate.process().wait(HANG_TIMEOUT), Some(0));
    }
    fs::remove_dir_all(dir).unwrap();
}

#[test]
fn every_reload_fails_until_the_certificate_matches_its_key() {
    let unit = programs::repo().join("deploy/systemd/sizegate.service");
    let unit = fs::read_to_string(unit).unwrap();
    let (_, pattern) = unit.split_once("| grep \"").unwrap();
    let (failure, _) = pattern.split_once('"').unwrap();

    let dir = new_dir("reload-tls");
    let certs = Certs::generate(&dir);
    let cert = dir.join("tls.crt");
    let key = certs.key("server");
    fs::copy(certs.cert("server"), &cert).unwrap();
    let name = unique("sizegate-reload");
    let socket = UnixDatagram::bind_addr(&SocketName::from_abstract_name(&name).unwrap()).unwrap();
    let mut sizegate = Sizegate::builder(&format!("127.0.0.1:{}", ports::free_ports(1)))
        .listener(&format!("tls: {{cert_file: {cert:?}, key_file: {key:?}}}"))
        .env("NOTIFY_SOCKET", &format!("@{name}"))
        .start_unready();
    assert!(notification(&socket).starts_with("READY=1"));

    // The second reload must also fail, although no file has changed since the first.
    for (subject, is_valid) in [("client", false), ("client", false), ("server", true)] {
        fs::copy(certs.cert(subject), &cert).unwrap();
        sizegate.process().signal("HUP");
        while notification(&socket) != "RELOADING=1" {}
        let status = notification(&socket);
        assert_eq!(status.contains(failure), !is_valid, "{status}");
        let success = sizegate.metrics().sum("config_last_reload_success", &[]);
        assert_eq!(success, f64::from(is_valid));
        let error = sizegate.json("/api/v1/status")["reload"]["error"].to_string();
        assert_eq!(error.contains("listener.tls"), !is_valid, "{error}");
    }
    fs::remove_dir_all(dir).unwrap();
}

#[test]
fn a_reload_logs_the_rules_and_values_that_changed() {
    let rule = |name: &str| {
        format!("  - {{name: {name}, topics: [{name}], limits: {{record_bytes: 64KiB}}}}\n")
    };
    let [a, b, c, d] = ["a", "b", "c", "d"].map(rule);
    let before = format!("rules:\n{a}{b}{c}");
    let mut sizegate = Sizegate::builder(&format!("127.0.0.1:{}", ports::free_ports(1)))
        .yaml(&before)
        .start_unready();
    sizegate.log_line(&["is listening"]);
    let file = sizegate.process().dir().join("sizegate.yaml");
    let after = format!(
        "mode: observe\nrules:\n{b}{}{d}",
        a.replace("64KiB", "128KiB, key_bytes: 1KiB")
    );
    fs::write(
        &file,
        fs::read_to_string(&file).unwrap().replace(&before, &after),
    )
    .unwrap();
    sizegate.process().signal("HUP");
    let line = sizegate.log_line(&["configuration reloaded"]);
    let expected = "changed=mode,rules details=\"mode: enforce -> observe; rules[a].limits.record_bytes: 64KiB -> 128KiB; \
        rules[a].limits.key_bytes: unset -> 1KiB; rules[d]: added; rules[c]: removed; rules: reordered\"";
    assert!(line.ends_with(expected), "{line}");
}

#[test]
fn configuration_keywords_are_case_insensitive() {
    for (key, word) in [
        ("LIMITS__BATCH_BYTES", "inherit"),
        ("LIMITS__BATCH_BYTES", "none"),
        ("LIMITS__RECORD_BYTES", "none"),
        ("MEMORY__LIMIT", "container"),
        ("MEMORY__LIMIT", "none"),
    ] {
        let [lower, upper] = [word.to_owned(), word.to_uppercase()].map(|word| {
            check(
                &["--bootstrap-servers", "localhost:1"],
                &[(&format!("SIZEGATE__{key}"), word)],
            )
        });
        assert!(lower.status.success(), "{key}: {lower:?}");
        assert_eq!(upper, lower, "{key}");
    }
}

/// Returns the YAML block scalar below `key: |`, without its indentation.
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
fn every_configuration_in_deploy_and_in_the_guide_is_accepted() {
    let read = |path: &str| fs::read_to_string(programs::repo().join(path)).unwrap();
    // The guide's example has only rules, so a `cluster` section is added below.
    let guide = read("docs/limits.md");
    let (_, shown) = guide.split_once("```yaml\n").expect("an example");
    let (rules, _) = shown.split_once("```").expect("the end of the example");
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
        // The Compose demo mounts its folder, in which the user has created the token.
        fs::write(dir.join("admin-token"), "a".repeat(44)).unwrap();
        let token_file = format!("{}/admin-token", dir.display());
        fs::write(
            &file,
            config.replace("/etc/sizegate/admin-token", &token_file),
        )
        .unwrap();
        let output = check(&["--config", &file.display().to_string()], &[]);
        assert!(
            output.status.success(),
            "{path}: {}\n{config}",
            String::from_utf8_lossy(&output.stderr)
        );
        fs::remove_dir_all(dir).unwrap();
    }
}
