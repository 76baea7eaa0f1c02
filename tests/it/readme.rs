//! Tests that the configurations, commands, links and file names in the documentation are valid.

use std::io::{BufRead, BufReader, Write};
use std::net::{SocketAddr, TcpListener};
use std::path::PathBuf;
use std::process::Command;
use std::sync::LazyLock;

use clap::CommandFactory;
use regex::{Captures, Regex};
use sizegate::cli::Cli;
use sizegate_test_support::certs::Certs;
use sizegate_test_support::guide::is_abridged;
use sizegate_test_support::programs;
use sizegate_test_support::sizegate::program;

/// A Markdown file.
pub struct Document {
    path: PathBuf,
    text: String,
}

impl Document {
    fn read(path: PathBuf) -> Self {
        let text = std::fs::read_to_string(&path).unwrap();
        Self { path, text }
    }

    fn name(&self) -> String {
        let root = programs::repo();
        self.path.strip_prefix(root).unwrap().display().to_string()
    }

    /// Returns the text between a second-level heading and the next one.
    fn section(&self, title: &str) -> Self {
        let heading = format!("\n## {title}\n");
        let (_, rest) = self.text.split_once(&heading).expect(title);
        Self {
            path: self.path.clone(),
            text: rest.split("\n## ").next().unwrap().to_owned(),
        }
    }

    /// Returns the content of each fenced code block in this language. A block inside a list item
    /// is returned without its indentation.
    pub fn blocks(&self, language: &str) -> Vec<String> {
        let mut blocks = Vec::new();
        let mut lines = self.text.lines();
        while let Some(line) = lines.next() {
            if line.trim() == format!("```{language}") {
                let indent = &line[..line.len() - line.trim_start().len()];
                let block: Vec<&str> = lines
                    .by_ref()
                    .take_while(|line| line.trim() != "```")
                    .map(|line| line.trim_prefix(indent))
                    .collect();
                blocks.push(block.join("\n"));
            }
        }
        blocks
    }

    /// Returns the inline code spans outside fenced blocks.
    fn spans(&self) -> Vec<&str> {
        let mut is_fenced = false;
        let mut spans = Vec::new();
        for line in self.text.lines() {
            is_fenced ^= line.trim().starts_with("```");
            if !is_fenced {
                spans.extend(line.split('`').skip(1).step_by(2));
            }
        }
        spans
    }

    /// Returns the command lines in shell blocks and inline code spans. Comments and leading
    /// `SIZEGATE_*` assignments are removed.
    fn command_lines(&self) -> Vec<String> {
        let blocks = self.blocks("sh").join("\n");
        let spans = self.spans();
        blocks
            .lines()
            .chain(spans)
            .map(|line| line.split(" #").next().unwrap_or_default())
            .map(|line| {
                let is_variable = |word: &&str| word.starts_with("SIZEGATE_") && word.contains('=');
                let words = line.split_whitespace().skip_while(is_variable);
                let words = words.take_while(|word| *word != "|");
                words.collect::<Vec<_>>().join(" ")
            })
            .collect()
    }

    /// Returns the anchors that GitHub generates for the headings.
    fn anchors(&self) -> Vec<String> {
        let headings = self.text.lines().filter(|line| line.starts_with('#'));
        headings
            .map(|line| {
                let title = line.trim_start_matches('#').trim().to_lowercase();
                let kept = |c: &char| c.is_alphanumeric() || ['-', '_', ' '].contains(c);
                title.chars().filter(kept).collect::<String>()
            })
            .map(|title| title.replace(' ', "-"))
            .collect()
    }
}

/// Reads a document by its path in the repository.
pub fn document(path: &str) -> Document {
    Document::read(programs::repo().join(path))
}

fn documents() -> Vec<Document> {
    let root = programs::repo();
    let mut paths: Vec<PathBuf> = ["docs", "docs/reference"]
        .into_iter()
        .flat_map(|folder| std::fs::read_dir(root.join(folder)).unwrap())
        .map(|entry| entry.unwrap().path())
        .filter(|path| path.extension().is_some_and(|ending| ending == "md"))
        .chain(
            [
                "README.md",
                "CONTRIBUTING.md",
                "SECURITY.md",
                "ARCHITECTURE.md",
                "benches/README.md",
            ]
            .map(|name| root.join(name)),
        )
        .collect();
    paths.sort();
    assert!(paths.len() > 10, "{paths:?}");
    paths.into_iter().map(Document::read).collect()
}

#[test]
fn readme_is_short() {
    let text = document("README.md").text;
    assert!(text.lines().count() <= 200);
    assert!(text.split_whitespace().count() <= 870);
    let start = String::from_iter(text.lines().take(45));
    assert!(start.contains("make demo") && start.contains("make test"));
}

#[test]
fn the_index_links_to_every_page_of_the_manual() {
    let index = document("docs/README.md");
    for name in documents().iter().map(Document::name) {
        let page = name
            .strip_prefix("docs/")
            .filter(|page| *page != "README.md");
        let is_linked = |page| index.text.contains(&format!("]({page})"));
        assert!(page.is_none_or(is_linked), "{name}");
    }
}

#[test]
fn getting_started_is_short() {
    let text = document("docs/getting-started.md").text;
    assert!(text.split_whitespace().count() <= 600);
}

#[test]
fn the_monitoring_guide_starts_with_five_metrics_and_their_labels() {
    let guide = document("docs/monitoring.md");
    assert_eq!(guide.anchors()[1], "key-metrics");
    let reference = document("docs/reference/metrics.md").text;
    let table = guide.section("Key metrics").text;
    let rows = Vec::from_iter(table.lines().filter(|line| line.starts_with("| `")));
    assert_eq!(rows.len(), 5, "{rows:?}");
    for row in rows {
        let shown = Vec::from_iter(row.split('|').map(str::trim));
        let start = format!("| {} |", shown[1]);
        let listed = reference.lines().find(|line| line.starts_with(&start));
        let labels = listed.expect(row).split('|').nth(3).unwrap();
        assert_eq!(shown[2], labels.trim(), "{row}");
    }
}

#[test]
fn every_alert_names_the_troubleshooting_section_that_explains_it() {
    let guide = document("docs/troubleshooting.md");
    let rules = document("deploy/prometheus/alerts.yml").text;
    let runbook = Regex::new(r#"runbook: "docs/troubleshooting\.md#(.+)""#).unwrap();
    let alerts: Vec<&str> = rules.split("- alert: ").skip(1).collect();
    assert!(alerts.len() > 20, "{}", alerts.len());
    for alert in alerts {
        let name = alert.lines().next().unwrap();
        let anchor = &runbook.captures(alert).expect(name)[1];
        let position = guide.anchors().iter().position(|found| found == anchor);
        let section = guide
            .text
            .split("\n#")
            .nth(position.expect(anchor))
            .unwrap();
        assert!(
            section.contains(&format!("`{name}`")),
            "#{anchor} lacks {name}"
        );
        let is_bold = section.contains(&format!("**`{name}`**"));
        assert_eq!(is_bold, alert.contains("severity: page"), "{name}");
    }
}

/// Returns the address of a mock admin server that always reports that the proxy is ready.
fn ready_admin() -> SocketAddr {
    static ADDRESS: LazyLock<SocketAddr> = LazyLock::new(|| {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        std::thread::spawn(move || {
            for stream in listener.incoming() {
                let mut stream = stream.unwrap();
                let lines = BufReader::new(&stream).lines().map(Result::unwrap);
                lines.take_while(|line| !line.is_empty()).for_each(drop);
                stream
                    .write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 6\r\n\r\nready\n")
                    .unwrap();
            }
        });
        address
    });
    *ADDRESS
}

/// Asserts that `sizegate check` and `check --ready` accept a configuration. Paths in
/// `/run/secrets` are replaced with temporary files.
fn assert_accepted(name: &str, config: &str) {
    let folder = tempfile::tempdir().unwrap();
    let certs = Certs::generate(folder.path());
    let secret = Regex::new(r"/run/secrets/([\w.-]+)").unwrap();
    let local = secret.replace_all(config, |found: &Captures<'_>| {
        let path = match &found[1] {
            "ca.crt" => certs.ca(),
            "tls.crt" => certs.cert("server"),
            "tls.key" => certs.key("server"),
            "client.crt" => certs.cert("client"),
            "client.key" => certs.key("client"),
            other => {
                // The content differs for each name, is long enough for a signing key, and is valid
                // Base64.
                let digits: String = other.chars().filter(char::is_ascii_alphanumeric).collect();
                let path = folder.path().join(other);
                std::fs::write(&path, format!("{digits:A<64}")).unwrap();
                path
            }
        };
        path.display().to_string()
    });
    let file = folder.path().join("sizegate.yaml");
    std::fs::write(&file, local.as_bytes()).unwrap();
    for is_health_check in [false, true] {
        let mut check = Command::new(program());
        check.args(["check", "--config"]).arg(&file);
        if is_health_check {
            check.arg("--ready");
            check.env("SIZEGATE__ADMIN__BIND", ready_admin().to_string());
        }
        let output = check.output().unwrap();
        assert!(
            output.status.success(),
            "{name}, {check:?}: {config}\n{}",
            String::from_utf8_lossy(&output.stderr)
        );
    }
}

fn has_section(config: &str, key: &str) -> bool {
    let start = format!("{key}:");
    config.lines().any(|line| line.starts_with(&start))
}

/// A YAML block may show only part of a configuration, so the test prepends a minimal version of
/// any required section that is missing.
#[test]
fn every_documented_configuration_is_valid() {
    let mut count = 0;
    for document in documents() {
        for block in document.blocks("yaml") {
            count += 1;
            let mut config = block.clone();
            if !has_section(&block, "cluster") {
                config.insert_str(0, "cluster: {bootstrap_servers: ['localhost:9092']}\n");
            }
            if block.contains("action: offload") && !has_section(&block, "claim_check") {
                config.insert_str(0, "claim_check: {store: 's3://BUCKET/FOLDER', keys: [{id: k1, secret_file: /run/secrets/k1}]}\n");
            }
            assert_accepted(&document.name(), &config);
        }
    }
    assert!(count > 4, "{count}");
}

#[test]
fn every_example_configuration_is_valid() {
    let files = std::fs::read_dir(programs::repo().join("config")).unwrap();
    let mut examples = Vec::from_iter(files.map(|file| Document::read(file.unwrap().path())));
    examples.retain(|example| example.name().ends_with(".yaml"));
    assert!(examples.len() >= 2);
    for example in examples {
        assert_accepted(&example.name(), &example.text);
    }
}

#[test]
fn every_managed_platform_has_a_complete_configuration() {
    let page = document("docs/managed-kafka.md");
    for platform in [
        "Amazon MSK",
        "Amazon MSK Serverless",
        "Confluent Cloud",
        "Azure Event Hubs",
        "Google Managed Service for Apache Kafka",
        "Aiven",
        "Redpanda",
        "Strimzi",
    ] {
        let blocks = page.section(platform).blocks("yaml");
        assert_eq!(blocks.len(), 1, "{platform}");
        let config = &blocks[0];
        assert!(has_section(config, "cluster"), "{platform}");
        assert!(has_section(config, "listener"), "{platform}");
        assert!(config.contains("sasl:"), "{platform}");
        assert_accepted(platform, config);
    }
}

#[test]
fn every_documented_sizegate_command_parses() {
    let commands: Vec<String> = Cli::command()
        .get_subcommands()
        .map(|command| command.get_name().to_owned())
        .collect();
    let mut count = 0;
    for document in documents() {
        for line in document.command_lines() {
            let line = line.trim_prefix("target/release/");
            let parts = line.split('\'').zip([false, true].into_iter().cycle());
            let words: Vec<&str> = parts
                .flat_map(|(part, is_quoted)| part.split(move |c| c == ' ' && !is_quoted))
                .filter(|word| !word.is_empty())
                .take_while(|word| *word != ">")
                .collect();
            let is_command = words.first() == Some(&"sizegate")
                && words.get(1).is_some_and(|word| {
                    word.starts_with('-') || commands.iter().any(|command| command == word)
                });
            if is_command {
                count += 1;
                let parsed = Cli::command().try_get_matches_from(&words);
                let is_fine = parsed.is_ok() || words.contains(&"--version");
                assert!(is_fine, "{}: {line}", document.name());
            }
        }
    }
    assert!(count > 15, "{count}");
}

#[test]
fn every_documented_make_target_exists() {
    let makefile = std::fs::read_to_string(programs::repo().join("Makefile")).unwrap();
    let mut count = 0;
    for document in documents() {
        for line in document.command_lines() {
            let targets = line.strip_prefix("make ").unwrap_or_default();
            for target in targets.split_whitespace() {
                count += 1;
                let rule = format!("\n{target}:");
                assert!(makefile.contains(&rule), "{}: {line}", document.name());
            }
        }
    }
    assert!(count > 3, "{count}");
}

#[test]
fn every_relative_link_points_to_an_existing_file_and_heading() {
    let mut count = 0;
    for document in documents() {
        let links = document.text.split("](").skip(1);
        for link in links.filter_map(|rest| rest.split(')').next()) {
            if link.starts_with("http") {
                continue;
            }
            count += 1;
            let (file, anchor) = link.split_once('#').unwrap_or((link, ""));
            let path = match file {
                "" => document.path.clone(),
                file => document.path.parent().unwrap().join(file),
            };
            assert!(path.exists(), "{}: {link}", document.name());
            let anchors = || Document::read(path).anchors();
            assert!(
                anchor.is_empty() || anchors().iter().any(|name| name == anchor),
                "{}: {link}",
                document.name()
            );
        }
    }
    assert!(count > 30, "{count}");
}

/// `make dist` also detects a link to a file that is not packaged, but only after compiling the
/// release. This test fails sooner.
#[test]
fn every_linked_file_is_in_the_release_packages() {
    let root = programs::repo().canonicalize().unwrap();
    let packaged = document("scripts/release/documents.txt").text;
    let link = Regex::new(r"\]\(([^):#]+)[)#]").unwrap();
    let others = ["CHANGELOG.md", "scripts/README.md"].map(document);
    for document in documents().into_iter().chain(others) {
        for found in link.captures_iter(&document.text) {
            let path = document
                .path
                .with_file_name(&found[1])
                .canonicalize()
                .expect(&found[1]);
            let is_packaged = packaged
                .lines()
                .any(|entry| path.starts_with(root.join(entry)));
            assert!(
                is_packaged,
                "{}: add {} to scripts/release/documents.txt",
                document.name(),
                &found[1]
            );
        }
    }
}

/// Checks the repository paths in code spans, such as `scripts/reproduce.sh`.
#[test]
fn every_documented_repository_path_exists() {
    const FOLDERS: [&str; 8] = [
        "crates/", "tests/", "scripts/", "deploy/", "docs/", "config/", "src/", "benches/",
    ];
    for document in documents() {
        for span in document.spans() {
            let is_file = FOLDERS.iter().any(|folder| span.starts_with(folder))
                && !span.contains([' ', '*', '{', 'X']);
            assert!(
                !is_file || programs::repo().join(span).exists(),
                "{}: {span}",
                document.name()
            );
        }
    }
}

#[test]
fn shown_output_may_differ_only_by_an_ellipsis_and_white_space() {
    assert!(is_abridged("a  b\n…\nd …", "a b c d e"));
    for shown in ["a b", "b … e", "a … d", "a … d … c …"] {
        assert!(!is_abridged(shown, "a b c d e"), "{shown}");
    }
}

#[test]
fn the_readmes_ratios_follow_from_the_benchmarks_table() {
    let benchmarks = document("benches/README.md").text;
    // The table of throughput is the first with these cases, and has five routes for each
    // direction: direct, two HAProxies and two sizegates.
    let rows = benchmarks
        .lines()
        .filter(|line| line.contains(" | none | plaintext | "));
    let rates = rows.take(4).map(|row| {
        let cells = row.split('|').skip(5).take(10);
        Vec::from_iter(cells.map(|cell| cell.trim().replace(',', "").parse::<f64>().unwrap()))
    });
    let rates = Vec::from_iter(rates);
    for (direction, first) in [("Producing", 0), ("Consuming", 5)] {
        let [direct, haproxy] = [[0, 0], [1, 2]].map(|[one, other]| {
            let ratio = |row: &Vec<f64>| row[first + 3] / row[first + one].max(row[first + other]);
            let mut ratios = Vec::from_iter(rates.iter().map(ratio));
            ratios.sort_by(f64::total_cmp);
            format!(
                "{:.2} ({:.2})",
                f64::midpoint(ratios[1], ratios[2]),
                ratios[0]
            )
        });
        let row = format!("| {direction} | {direct} | {haproxy} |");
        assert!(document("README.md").text.contains(&row), "{row}");
    }
}
