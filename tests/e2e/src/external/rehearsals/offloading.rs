//! Rehearses the steps for enabling offloading.

use sizegate_test_support::guide::Guide;

use super::backlog::{Client, Format};
use super::stage::{Loss, Stage};

#[test]
fn enabling_offloading_costs_no_small_record_and_delivers_values_of_5_mb() {
    let guide = Guide::read("docs/claim-check.md");
    let mut stage = Stage::new("scans", Format::Avro, &[]);
    let dir = stage.dir.display().to_string();
    std::fs::create_dir(stage.dir.join("claims")).unwrap();
    let config = |words: &str| {
        let block = guide
            .block(words)
            .replace("s3://BUCKET/FOLDER", &format!("file://{dir}/claims"));
        "cluster: {bootstrap_servers: ['localhost:9092']}\n".to_owned()
            + &block.replace("/run/secrets", &dir)
    };
    for step in guide.steps() {
        for script in &step.commands {
            // The commands that check the file follow the change that they check.
            if !script.starts_with("sizegate") {
                assert_eq!(stage.run(script).0, 0, "{script}");
            }
        }
        match step.title.as_str() {
            "Add the store" => {
                stage.configure(&config("s3://BUCKET/FOLDER"));
                stage.start_sizegate();
                continue;
            }
            "Move the consumers" => {
                stage.move_consumers(1);
                continue;
            }
            "Add a rule" => stage.configure(&config("record_bytes: 64KiB")),
            "Raise the producers' limits" => {
                let settings = [
                    (Client::Java, "max.request.size="),
                    (Client::Librdkafka, "message.max.bytes=10"),
                    (Client::FranzGo, "kgo."),
                    (Client::Sarama, "config.Producer"),
                ];
                stage.settings = settings
                    .map(|(client, words)| (client, guide.block(words)))
                    .into();
                stage.traffic.oversized_bytes = 5_000_000;
            }
            _ => continue,
        }
        stage.send_backlogs(&step.title, Loss::None);
        assert_eq!((stage.waiting(), stage.failed_oversized), (0, 0));
    }
    assert_eq!(
        stage.settings.len(),
        4,
        "the guide has no step for the producers"
    );
    let (_, checked) = stage.run("sizegate check --config sizegate.yaml --cluster");
    assert!(
        checked.contains("0 errors") && !checked.contains("override_above_broker"),
        "{checked}"
    );
}
