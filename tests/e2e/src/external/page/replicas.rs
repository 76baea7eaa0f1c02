//! Tests how `admin.peers` merges the data of two replicas that serve one cluster. Counts are
//! summed, each row names its replica, and an unreachable replica is reported.

use serde_json::Value;
use sizegate_test_support::{
    Connection, HANG_TIMEOUT, Kafka, LATEST_KAFKA, Part, Program, Record, Sizegate, Topic, batch,
    eventually,
};

fn refused(sizegate: &Sizegate, client_id: &str, topic: &Topic, times: usize) {
    let mut connection = Connection::open(sizegate.node(1).as_str());
    connection.client_id = Some(client_id.into());
    connection.api_versions("apache-kafka-java", "4.3.0");
    for seed in 0..times {
        let records = batch([Record::random(70_000, seed as u64)]).base_timestamp(-1);
        let responses = connection.produce(9, 1, &[Part::new(topic, records.build())]);
        assert_eq!(responses[0].code, 10, "{:?}", responses[0].text);
    }
}

/// Adds `admin.peers` to the configuration file, and makes the running process reload it.
fn name_peers(sizegate: &mut Sizegate, peers: &[String]) {
    let file = sizegate.process().dir().join("sizegate.yaml");
    let bind = format!("admin: {{bind: {}", sizegate.admin());
    let config = std::fs::read_to_string(&file).unwrap();
    let named = config.replace(&bind, &format!("{bind}, peers: [{}]", peers.join(", ")));
    assert_ne!(named, config);
    std::fs::write(&file, named).unwrap();
    sizegate.process().signal("HUP");
}

fn rows<'a>(body: &'a Value, list: &str, topic: &str) -> Vec<&'a Value> {
    let rows = body[list].as_array().unwrap().iter();
    rows.filter(|row| row["topic"] == topic).collect()
}

/// Opens the admin page in a browser, and asserts that every check of this `phase` passes.
fn look(sizegate: &Sizegate, topic: &str, phase: &str, gone: &str, id: &str) {
    let output = Program::browser("replicas.mjs")
        .arg("url", format!("http://{}", sizegate.admin()))
        .arg("topic", topic)
        .arg("phase", phase)
        .arg("gone", gone)
        .arg("id", id)
        .run();
    for line in &output.lines {
        assert!(line.get("error").is_none(), "{line}");
    }
    assert!(!output.lines.is_empty());
}

#[test]
fn the_api_and_page_merge_two_replicas_and_report_one_that_is_killed() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let topic = kafka.topic("replicated", 1, &[]);
    let yaml = format!(
        "rules:\n  - name: small\n    topics: [{}]\n    limits: {{record_bytes: 64KiB}}",
        topic.name
    );
    let mut here = Sizegate::start(kafka, &yaml);
    let mut there = Sizegate::start(kafka, &yaml);
    let alone = here.json("/api/v1/status?peers=1");
    assert_eq!(alone["replicas"].as_array().unwrap().len(), 1);

    // List the other replica twice, by name and by address, and also this replica itself. Each must
    // be counted once.
    let peers = [
        format!("localhost:{}", there.admin().port()),
        there.admin().to_string(),
        here.admin().to_string(),
    ];
    name_peers(&mut here, &peers);
    eventually(HANG_TIMEOUT, "both replicas are listed", || {
        let status = here.json("/api/v1/status?peers=1");
        (status["replicas"].as_array()?.len() == 2).then_some(())
    });

    refused(&here, "app", &topic, 2);
    refused(&there, "app", &topic, 3);
    refused(&there, "job", &topic, 1);

    let recent = here.json("/api/v1/refusals/recent?peers=1");
    let groups = rows(&recent, "groups", &topic.name);
    let told: Vec<_> = groups
        .iter()
        .map(|group| {
            let replicas = group["replicas"].as_array().unwrap().len();
            (
                group["client_id"].as_str().unwrap(),
                group["last_hour"].as_u64().unwrap(),
                replicas,
            )
        })
        .collect();
    assert_eq!(told, [("app", 5, 2), ("job", 1, 1)]);
    let topics = here.json(&format!("/api/v1/topics?topic={}&peers=1", topic.name));
    assert_eq!(topics["topics"][0]["batches"]["refused"], 6, "{topics}");
    let refusals = here.json("/api/v1/refusals?peers=1");
    let all = rows(&refusals, "refusals", &topic.name);
    let of = |sizegate: &Sizegate| {
        let name = format!(":{}", sizegate.admin().port());
        let whose = |row: &&&Value| row["replica"].as_str().unwrap().ends_with(&name);
        all.iter().filter(whose).count()
    };
    assert_eq!((of(&here), of(&there)), (2, 4));
    // The other replica's refusals can also be looked up by id through this replica.
    let id = all.iter().find(|row| row["client_id"] == "job").unwrap()["id"]
        .as_str()
        .unwrap();
    let one = here.json(&format!("/api/v1/refusals?id={id}&peers=1"));
    assert_eq!(one["refusals"].as_array().unwrap().len(), 1);
    // Without `peers=1`, the response covers only this replica.
    let own = here.json("/api/v1/refusals/recent");
    assert_eq!(rows(&own, "groups", &topic.name)[0]["last_hour"], 2);
    look(&here, &topic.name, "together", "", id);

    there.process().signal("KILL");
    let gone = there.admin().to_string();
    let status = eventually(HANG_TIMEOUT, "the killed replica is reported", || {
        let status = here.json("/api/v1/status?peers=1");
        status["replicas"][1]["error"].is_string().then_some(status)
    });
    assert_eq!(status["replicas"][1]["address"], gone.as_str(), "{status}");
    let recent = here.json("/api/v1/refusals/recent?peers=1");
    assert_eq!(rows(&recent, "groups", &topic.name)[0]["last_hour"], 2);
    look(&here, &topic.name, "killed", &gone, id);
}
