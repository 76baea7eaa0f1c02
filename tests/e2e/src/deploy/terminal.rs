//! Tests the output of `sizegate run` on a terminal.

use std::process::Command;

use sizegate_test_support::process::{Supervised, new_dir};
use sizegate_test_support::scripted::Broker;
use sizegate_test_support::sizegate::program;
use sizegate_test_support::{HANG_TIMEOUT, eventually, http, ports};

/// Runs a proxy on a terminal until it is ready, and returns its bootstrap port and its output. The
/// `script` command from util-linux provides the terminal.
fn startup_output(env: &[(&str, &str)]) -> (u16, String) {
    let broker = Broker::healthy(&[("orders", 1, 1_000_000)]);
    let port = ports::free_ports(12);
    let admin = format!("127.0.0.1:{}", port + 11);
    let run = format!(
        "ulimit -n 1024 && exec setpriv --pdeathsig KILL '{}' run --bootstrap-servers {}",
        program(),
        broker.bootstrap()
    );
    let mut command = Command::new("script");
    command
        .args(["--quiet", "--flush", "--command", &run, "/dev/null"])
        .env("SHELL", "/bin/sh")
        .env("SIZEGATE__LISTENER__BIND", format!("127.0.0.1:{port}"))
        .env("SIZEGATE__ADMIN__BIND", &admin)
        .envs(env.iter().copied());
    let process = Supervised::spawn(&command, &new_dir("terminal"));
    eventually(HANG_TIMEOUT, "sizegate is ready", || {
        assert!(process.is_running(), "{}", process.output_tail());
        let is_ready = matches!(http::get(admin.parse().unwrap(), "/readyz"), Ok((200, _)));
        let output = process.stdout();
        (is_ready && output.contains("is listening") && output.ends_with('\n'))
            .then_some((port, output))
    })
}

#[test]
fn the_output_starts_with_the_addresses_and_defaults_cause_no_warning() {
    let (port, output) = startup_output(&[]);
    let (banner, log) = output.split_once("\r\n\r\n").unwrap();
    assert!(banner.starts_with("sizegate "), "{output}");
    for address in [
        format!("127.0.0.1:{port}"),
        format!("http://127.0.0.1:{}/", port + 11),
    ] {
        assert!(banner.contains(&address), "{output}");
    }
    assert!(log.contains(" INFO  sizegate is listening\r\n"), "{output}");
    assert!(!log.contains("WARN") && !log.contains("level="), "{output}");
}

#[test]
fn json_stays_json_and_an_unreachable_max_connections_is_a_warning() {
    let (_, output) = startup_output(&[
        ("SIZEGATE__TELEMETRY__LOG", "json"),
        ("SIZEGATE__LISTENER__MAX_CONNECTIONS", "10000"),
    ]);
    let lines: Vec<serde_json::Value> = output
        .lines()
        .map(|line| serde_json::from_str(line).unwrap())
        .collect();
    let capped = lines.iter().find(|line| line["open_files"] == 1024);
    assert_eq!(capped.unwrap()["level"], "warn");
}
