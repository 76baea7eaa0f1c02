//! `promtool` accepts every metric family.

use std::io::Write;
use std::path::PathBuf;
use std::process::{Command, Stdio};

use sizegate_test_support::fixtures::metrics::everything;
use sizegate_test_support::programs::repo;

fn promtool() -> PathBuf {
    let cached = repo().join(".cache/prometheus/usr/bin/promtool");
    let on_path = std::env::var_os("PATH").into_iter().flat_map(|path| {
        let dirs: Vec<_> = std::env::split_paths(&path).collect();
        dirs.into_iter().map(|dir| dir.join("promtool"))
    });
    let mut places = on_path.chain([cached]);
    let found = places.find(|path| path.is_file());
    found.expect("promtool is missing: run scripts/prometheus.sh (`make test` does) and try again")
}

#[test]
fn promtool_accepts_every_metric_family() {
    let (metrics, _cluster) = everything();
    let mut check = Command::new(promtool())
        .args(["check", "metrics"])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let text = metrics.render().unwrap();
    check
        .stdin
        .take()
        .unwrap()
        .write_all(text.as_bytes())
        .unwrap();
    let output = check.wait_with_output().unwrap();
    let said = [output.stdout, output.stderr].concat();
    let said = String::from_utf8_lossy(&said);
    assert!(
        output.status.success() && said.trim().is_empty(),
        "{said}\n{text}"
    );
}
