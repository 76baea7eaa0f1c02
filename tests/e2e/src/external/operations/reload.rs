//! Tests configuration reloads on SIGHUP, on a file change and on a ConfigMap symlink swap. An
//! invalid file changes nothing.

use std::io::Write;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use sizegate_test_support::{
    Connection, HANG_TIMEOUT, Kafka, LATEST_KAFKA, Part, Sizegate, Topic, batch_of_bytes,
    eventually,
};

fn limited(bytes: u64) -> String {
    format!("cluster: {{bootstrap_servers: [overridden:9092]}}\nlimits: {{batch_bytes: {bytes}}}\n")
}

struct Running {
    proxy: Sizegate,
    topic: Topic,
    /// A client connection that is opened before the configuration changes.
    session: Connection,
    _dir: tempfile::TempDir,
}

impl Running {
    fn start(stem: &str, dir: tempfile::TempDir, file: &Path) -> Self {
        let kafka = Kafka::shared(LATEST_KAFKA);
        let proxy = Sizegate::builder(&kafka.bootstrap())
            .file(file.to_str().unwrap())
            .start();
        let session = Connection::open(proxy.bootstrap());
        Self {
            topic: kafka.topic(stem, 1, &[]),
            session,
            proxy,
            _dir: dir,
        }
    }

    fn code(&mut self, bytes: usize) -> i16 {
        // Make each batch unique, because sizegate would treat a repeated batch as a retry loop.
        static TIME: AtomicI64 = AtomicI64::new(1_700_000_000_000);
        let time = TIME.fetch_add(1, Ordering::Relaxed);
        let part = Part::new(
            &self.topic,
            batch_of_bytes(bytes).base_timestamp(time).build(),
        );
        self.session.produce(8, -1, &[part])[0].code
    }

    /// Waits until the batch limit on the open connection is exactly `bytes`.
    fn holds(&mut self, bytes: usize) {
        eventually(HANG_TIMEOUT, &format!("a limit of {bytes}"), || {
            ((self.code(bytes), self.code(bytes + 1)) == (0, 10)).then_some(())
        });
    }

    fn metric(&self, name: &str, labels: &[(&str, &str)]) -> f64 {
        self.proxy.metrics().sum(name, labels)
    }
}

fn folder() -> (tempfile::TempDir, PathBuf) {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("sizegate.yaml");
    (dir, file)
}

#[test]
fn a_config_change_during_startup_is_applied() {
    let (dir, file) = folder();
    // The secret is a FIFO. sizegate opens it after reading the configuration, and blocks until the
    // test writes to it.
    let secret = dir.path().join("secret");
    assert!(
        Command::new("mkfifo")
            .arg(&secret)
            .status()
            .unwrap()
            .success()
    );
    let claims = format!(
        "claim_check: {{store: 'file://{}', keys: [{{id: k1, secret_file: '{}'}}]}}\n",
        dir.path().display(),
        secret.display()
    );
    std::fs::write(&file, limited(1_000) + &claims).unwrap();
    let changed = file.clone();
    std::thread::spawn(move || {
        let mut secret = std::fs::File::create(secret).unwrap();
        std::fs::write(changed, limited(2_000)).unwrap();
        secret.write_all(&[b's'; 32]).unwrap();
    });
    Running::start("reload-early", dir, &file).holds(2_000);
}

#[test]
fn sighup_or_a_changed_file_applies_the_new_config_to_open_sessions() {
    let (dir, file) = folder();
    std::fs::write(&file, limited(1_000)).unwrap();
    let mut running = Running::start("reload", dir, &file);
    running.holds(1_000);
    std::fs::write(&file, limited(2_000)).unwrap();
    running.proxy.process().signal("HUP");
    running.holds(2_000);
    std::fs::write(&file, limited(3_000)).unwrap();
    running.holds(3_000);
    eventually(HANG_TIMEOUT, "both reloads are counted", || {
        (running.metric("config_reloads_total", &[("result", "success")]) >= 2.0).then_some(())
    });
    assert_eq!(running.metric("config_last_reload_success", &[]), 1.0);
    assert_eq!(
        running.metric("connections", &[]),
        1.0,
        "the session was not dropped"
    );
}

#[test]
fn a_configmap_symlink_swap_triggers_a_reload() {
    let dir = tempfile::tempdir().unwrap();
    // Use the kubelet's layout: the file is a symlink into `..data`, which is itself a symlink that
    // is replaced atomically.
    let write = |version: &str, text: &str| {
        let folder = dir.path().join(version);
        std::fs::create_dir(&folder).unwrap();
        std::fs::write(folder.join("sizegate.yaml"), text).unwrap();
        let staged = dir.path().join("..data_tmp");
        symlink(version, &staged).unwrap();
        std::fs::rename(&staged, dir.path().join("..data")).unwrap();
    };
    write("..2026_01_01", &limited(1_000));
    let file = dir.path().join("sizegate.yaml");
    symlink("..data/sizegate.yaml", &file).unwrap();
    let second = (dir.path().to_owned(), limited(2_000));
    let mut running = Running::start("configmap", tempfile::tempdir().unwrap(), &file);
    running.holds(1_000);
    write("..2026_01_02", &second.1);
    std::fs::remove_dir_all(second.0.join("..2026_01_01")).unwrap();
    running.holds(2_000);
}

#[test]
fn an_invalid_config_is_logged_once_and_the_previous_one_is_kept() {
    let (dir, file) = folder();
    std::fs::write(&file, limited(1_000)).unwrap();
    let mut running = Running::start("mistake", dir, &file);
    running.holds(1_000);
    for wrong in ["limits: {batch_bytes: 2000, batch_byte: 1}\n", "rules: [\n"] {
        let before = running.metric("config_reloads_total", &[("result", "failure")]);
        std::fs::write(
            &file,
            format!("cluster: {{bootstrap_servers: [overridden:9092]}}\n{wrong}"),
        )
        .unwrap();
        eventually(HANG_TIMEOUT, "the failed reload is counted", || {
            (running.metric("config_reloads_total", &[("result", "failure")]) > before)
                .then_some(())
        });
        assert_eq!(running.metric("config_last_reload_success", &[]), 0.0);
        assert_eq!(
            running.proxy.get("/readyz").0,
            200,
            "the previous configuration stays in effect"
        );
        assert_eq!((running.code(1_000), running.code(1_001)), (0, 10));
    }
    let line = running.proxy.log_line(&[
        "keeping the previous configuration",
        "batch_byte",
        "did you mean",
    ]);
    assert_eq!(running.proxy.log().matches(&line).count(), 1, "{line}");
    // A corrected file is applied.
    std::fs::write(&file, limited(4_000)).unwrap();
    running.holds(4_000);
    eventually(HANG_TIMEOUT, "the successful reload is reported", || {
        (running.metric("config_last_reload_success", &[]) == 1.0).then_some(())
    });
}

#[test]
fn a_half_written_or_emptied_file_is_never_enforced() {
    let (dir, file) = folder();
    // Only the last line allows the batch.
    let lines = Vec::from_iter(
        ([
            "limits: {batch_bytes: 1000}\n".to_owned(),
            "rules:\n".to_owned(),
        ]
        .into_iter())
        .chain((0..20).map(|n| {
            format!("- {{name: r{n}, topics: [other-{n}], limits: {{batch_bytes: 1000}}}}\n")
        }))
        .chain(["- {name: large, topics: ['halves*'], limits: {batch_bytes: 5000}}\n".to_owned()]),
    );
    std::fs::write(&file, lines.concat()).unwrap();
    let mut running = Running::start("halves", dir, &file);
    running.holds(5_000);

    // The writer takes longer than two polls.
    let mut writer = std::fs::File::create(&file).unwrap();
    for line in &lines {
        writer.write_all(line.as_bytes()).unwrap();
        std::thread::sleep(Duration::from_millis(250));
        assert_eq!(running.code(5_000), 0, "after {line}");
    }

    std::fs::write(&file, "# generated\n").unwrap();
    running.proxy.log_line(&["has lost all its settings"]);
    assert_eq!(running.metric("config_last_reload_success", &[]), 0.0);
    assert_eq!(running.code(5_001), 10);
    std::fs::write(&file, "{}\n").unwrap();
    running.proxy.process().signal("HUP");
    eventually(HANG_TIMEOUT, "no limit", || {
        (running.code(5_001) == 0).then_some(())
    });
}

#[test]
fn a_file_whose_comment_changes_all_the_time_is_applied() {
    let (dir, file) = folder();
    std::fs::write(&file, limited(1_000)).unwrap();
    let mut running = Running::start("commented", dir, &file);
    let mut round = 0;
    eventually(HANG_TIMEOUT, "the new limit", || {
        round += 1;
        let next = file.with_extension("next");
        std::fs::write(&next, format!("# round {round}\n{}", limited(2_000))).unwrap();
        std::fs::rename(next, &file).unwrap();
        (running.code(2_000) == 0).then_some(())
    });
}
