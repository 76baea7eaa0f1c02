//! Follows Getting started from its first step to its last, with a real broker and Prometheus.
//! Only the ports differ from the page.

use std::fs;
use std::net::SocketAddr;

use serde_json::Value;
use sizegate_test_support::guide::{Guide, Step, is_abridged};
use sizegate_test_support::process::new_dir;
use sizegate_test_support::programs::script;
use sizegate_test_support::{
    HANG_TIMEOUT, Kafka, KafkaOptions, LATEST_KAFKA, eventually, http, ports,
};

use super::terminal::Terminal;

#[test]
fn getting_started_leads_to_a_refusal_a_stored_dead_letter_and_a_count_in_prometheus() {
    // The guide's topics have fixed names, and `check` reports on all topics.
    let kafka = Kafka::start(LATEST_KAFKA, KafkaOptions::default());
    let first_port = ports::free_ports(13);
    let address = |offset| SocketAddr::from(([127, 0, 0, 1], first_port + offset));
    let admin = address(11);
    let prometheus = address(12);
    let terminal = terminal(&kafka, address(0), admin, prometheus);
    let mut servers = Vec::new();
    for mut step in Guide::read("docs/getting-started.md").steps() {
        match step.title.as_str() {
            "Getting started" | "Prerequisites" | "Next steps" => {}
            "Create the topics" => drop(terminal.follow(&mut step, 0)),
            "Write the configuration" => {
                save(&terminal, &mut step, "yaml", "sizegate.yaml");
                terminal.follow(&mut step, 0);
            }
            "Start sizegate" => servers.push(terminal.start_sizegate(&step.take("sh"), admin)),
            "Send an oversized record" => send(&terminal, &mut step, &kafka),
            "Count the violations" => {
                save(&terminal, &mut step, "yml", "prometheus.yml");
                servers.push(terminal.start(&step.take("sh")));
                count(&terminal, &mut step, admin, prometheus);
            }
            _ => step.unknown(),
        }
    }
    assert_eq!(servers.len(), 2);
}

fn terminal(
    kafka: &Kafka,
    proxy: SocketAddr,
    admin: SocketAddr,
    prometheus: SocketAddr,
) -> Terminal {
    let promtool = script("install/debian.sh", &["promtool"]);
    let path = std::env::var("PATH").unwrap();
    let path = format!("{path}:{}", promtool.parent().unwrap().display());
    Terminal {
        dir: new_dir("getting-started"),
        replacements: vec![
            ("localhost:9092", kafka.bootstrap()),
            ("localhost:19092", proxy.to_string()),
            ("localhost:9644", admin.to_string()),
            ("localhost:9090", prometheus.to_string()),
        ],
        env: vec![
            ("SIZEGATE__LISTENER__BIND", proxy.to_string()),
            ("SIZEGATE__ADMIN__BIND", admin.to_string()),
            ("PATH", path),
        ],
    }
}

/// Saves the step's next block as the file that the step names.
fn save(terminal: &Terminal, step: &mut Step, language: &str, name: &str) {
    step.expect(&format!("Save this as `{name}`"));
    let text = terminal.local(&step.take(language));
    fs::write(terminal.dir.join(name), text).unwrap();
}

fn send(terminal: &Terminal, step: &mut Step, kafka: &Kafka) {
    let refusal = terminal.run(&step.take("sh"), 1);
    let shown = step.take("text");
    assert!(is_abridged(&shown, &refusal), "{refusal}");
    assert_eq!(kafka.latest_offset("orders", 0), 0);

    step.expect("this command prints no error");
    let printed = terminal.run(&step.take("sh"), 0);
    assert!(!printed.contains("refused"), "{printed}");
    assert!(kafka.latest_offset("orders-dlt", 0) > 0);
}

fn count(terminal: &Terminal, step: &mut Step, admin: SocketAddr, prometheus: SocketAddr) {
    eventually(HANG_TIMEOUT, "Prometheus has scraped sizegate", || {
        let answer = http::get(prometheus, "/api/v1/query?query=sizegate_build_info");
        let is_scraped = answer.is_ok_and(|(_, body)| body.contains(r#""job":"sizegate""#));
        is_scraped.then_some(())
    });
    // The console producer resends after 1.5 s without a response, so on a busy machine its record
    // can be refused more than once.
    let (_, refusals) = http::get(admin, "/api/v1/refusals").unwrap();
    let refusals: Value = serde_json::from_str(&refusals).unwrap();
    let refused = refusals["refusals"].as_array().unwrap().len();
    let counted = terminal.run(&step.take("sh"), 0);
    let shown = step.take("text");
    assert!(shown.contains("=> 1 "), "{shown}");
    let shown = shown.replace("=> 1 ", &format!("=> {refused} "));
    assert!(is_abridged(&shown, &counted), "{counted}");
    assert_eq!(counted.trim().lines().count(), 1, "{counted}");
}
