//! Tests that the proxy warns about a member's compression only if a new record can be too large
//! for the member.

use sizegate_test_support::batch::Codec;
use sizegate_test_support::guide::Guide;
use sizegate_test_support::{Connection, Kafka, LATEST_KAFKA, Part, Record, Sizegate, batch};

use super::limits::known;

/// The guide's record limit, a batch header and the guide's headroom.
const NEEDED_BYTES: usize = 131_072 + 61 + 65_536;

#[test]
fn uncompressed_dead_letters_are_no_problem_if_an_enforced_record_limit_fits_the_member() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let limit = "{name: main, topics: [orders], limits: {record_bytes: 128KiB}}";
    let lifted = "{name: some, topics: [orders], clients: {client_ids: [importer]}, limits: {record_bytes: none}}";
    for (yaml, member_bytes, is_warned) in [
        (format!("rules: [{limit}]"), 1_048_588, false),
        (format!("rules: [{limit}]"), NEEDED_BYTES, false),
        (format!("rules: [{limit}]"), NEEDED_BYTES - 1, true),
        (format!("mode: observe\nrules: [{limit}]"), 1_048_588, true),
        (format!("rules: [{lifted}, {limit}]"), 1_048_588, true),
        (String::new(), 1_048_588, true),
    ] {
        let main = kafka.topic("orders", 1, &[("compression.type", "lz4")]);
        let member_bytes = member_bytes.to_string();
        let configs = [("max.message.bytes", member_bytes.as_str())];
        let member = kafka.create_topic(&format!("{}-dlt", main.name), 1, 1, &configs);
        let yaml = Guide::read("docs/families.md").block("families:") + &yaml;
        let sizegate = Sizegate::start(kafka, &yaml.replace("orders", &main.name));
        let mut connection = Connection::open(sizegate.bootstrap());
        for (topic, codec) in [(&main, Codec::Lz4), (&member, Codec::None)] {
            let records = batch([Record::filled(100_000)]).codec(codec).build();
            let parts = [Part::new(topic, records)];
            assert_eq!(connection.produce(9, -1, &parts)[0].code, 0);
        }
        let view = known(&sizegate, &main.name, &member.name);
        let warnings = view["warnings"].as_array().unwrap();
        assert_eq!(warnings.len(), 2 * usize::from(is_warned), "{yaml}\n{view}");
        let words = ["may be too large for this family member", &member.name];
        if is_warned {
            sizegate.log_line(&words);
        } else {
            let is_warning = |line: &str| words.iter().all(|word| line.contains(word));
            assert!(!sizegate.log().lines().any(is_warning), "{yaml}");
        }
    }
}
