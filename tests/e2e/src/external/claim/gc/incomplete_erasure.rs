//! Tests that `claim erase` reports no more than it has established.

use std::fs;

use sizegate_test_support::stores::{Server, Store};
use sizegate_test_support::{Kafka, LATEST_KAFKA, Record, Sizegate, admin};

use super::{assert_holds, deploy, digest, read, send, value};
use crate::external::claim::deployment::{
    Deployment, assert_mentions, claim, claim_text, folder_of,
};

const REMAINS: &str = "The value remains in the other records and objects that are listed above.";

#[test]
fn erasing_each_listed_record_of_a_family_ends_with_an_erased_value() {
    let deployment = deploy();
    let family = ["age", "age-retry", "age-dlt"].map(|name| deployment.topic(name, &[]));
    let ([main, retry, dead_letters], yaml) = (&family, deployment.yaml());
    family
        .iter()
        .for_each(|topic| deployment.produce(topic, "key", 1));
    admin::delete_records(&deployment.kafka.bootstrap(), &retry.name, 1);

    let arguments = ["erase", &dead_letters.name, "0", "0", "--apply"];
    let text = claim_text(&yaml, &arguments, 0).out;
    assert!(text.trim_end().ends_with(REMAINS), "{text}");
    assert!(!text.contains("The value is erased"), "{text}");
    let remaining = &claim(&yaml, &arguments, 0)["not_erased"];
    assert_eq!(remaining["records"]["count"], 1);
    assert_eq!(remaining["records"]["first"][0]["topic"], *main.name);
    assert_eq!(remaining["objects"]["count"], 2);
    for topic in [main, retry] {
        assert_mentions(
            &remaining["objects"],
            &format!("/{}/{}", topic.name, digest(1)),
        );
    }

    // The retry's object has no record, and the dead letter's is erased.
    let arguments = ["erase", &main.name, "0", "0", "--apply"];
    let remaining = &claim(&yaml, &arguments, 0)["not_erased"];
    let counts = ["records", "objects"].map(|list| &remaining[list]["count"]);
    assert_eq!(counts, [0, 1]);
    assert_mentions(&claim_text(&yaml, &arguments, 0).out, REMAINS);
    (0..2).for_each(|_| drop(deployment.collect(&yaml, &[])));
    assert_holds(&deployment.store, &[], &[]);
    let text = claim_text(&yaml, &arguments, 0).out;
    assert!(
        text.contains("The value is erased") && !text.contains(REMAINS),
        "{text}"
    );
    let proxy = deployment.start();
    for topic in [main, dead_letters] {
        assert!(read(&proxy.bootstrap(), topic, 0).is_empty());
    }
}

#[test]
fn a_shared_dead_letter_topic_leads_to_its_other_families_only_if_the_record_is_its_own() {
    let mut deployment = deploy();
    let stem = deployment.stem.clone();
    let names = ["age1", "age1-retry", "age2", "age2-retry", "age-errors"];
    let [first, _, _, _, shared] = names.map(|name| deployment.topic(name, &[]));
    deployment.produce(&first, "key", 1);
    deployment.produce(&shared, "key", 2);
    let family = |main| {
        format!(
            "{{main: {stem}-{main}, retry: ['{{main}}-retry'], dead_letter: [{}]}}",
            shared.name
        )
    };
    deployment.rules += &format!(
        "\nfamilies: {{members: [{}, {}]}}\n",
        family("age1"),
        family("age2")
    );

    let searched = |topic: &str| {
        let report = claim(&deployment.yaml(), &["erase", topic, "0", "0"], 1);
        names.map(|name| {
            report["searched"]
                .as_array()
                .unwrap()
                .contains(&format!("{stem}-{name}").into())
        })
    };
    assert_eq!(searched(&first.name), [true, true, false, false, true]);
    assert_eq!(searched(&shared.name), [true; 5]);
}

#[test]
fn in_the_event_layout_only_the_object_is_reported_as_erased() {
    let deployment = deploy();
    let yaml = deployment
        .yaml()
        .replace("layout: content", "layout: event");
    let proxy = Sizegate::start(
        deployment.kafka,
        &deployment
            .policy()
            .replace("layout: content", "layout: event"),
    );
    let [main, retry] = ["age", "age-retry"].map(|name| deployment.topic(name, &[]));
    for topic in [&main, &retry] {
        send(&proxy.bootstrap(), topic, Record::value(value(1)));
    }
    admin::delete_records(&deployment.kafka.bootstrap(), &retry.name, 1);

    // The second configuration has changed its layout since the objects were written.
    for yaml in [yaml, deployment.yaml()] {
        let text = claim_text(&yaml, &["erase", &main.name, "0", "0", "--apply"], 0).out;
        assert_mentions(&text, "The object is erased");
        assert_mentions(&text, "objects without a record cannot be searched");
    }
}

#[test]
fn a_store_without_a_trace_of_the_topic_is_left_unchanged_until_its_marker_is_written() {
    let mut deployment = deploy();
    let topic = deployment.topic("age", &[]);
    let yaml = deployment.yaml();
    deployment.produce(&topic, "key", 1);
    deployment.proxy = None;
    let folder = folder_of(&deployment.store);
    let volume = Store::folder();
    fs::rename(folder, folder_of(&volume)).unwrap();
    fs::create_dir(folder).unwrap();

    let arguments = ["erase", &topic.name, "0", "0", "--apply"];
    claim_text(&yaml, &arguments[..4], 2);
    let error = claim_text(&yaml, &arguments, 2).err;
    assert_mentions(&error, "nothing was erased");
    assert_mentions(&error, "NoTraceInStore");
    assert_eq!(fs::read_dir(folder).unwrap().count(), 0);

    // A replica that has written to the wrong store leaves a marker that is younger than the
    // ticket.
    send(
        &deployment.start().bootstrap(),
        &topic,
        Record::value(value(2)),
    );
    assert_mentions(&claim_text(&yaml, &arguments, 2).err, "NoTraceInStore");

    let (_, marker) = error.split_once("empty object to file://").expect(&error);
    fs::write(marker.split_whitespace().next().unwrap(), "").unwrap();
    assert_eq!(claim(&yaml, &arguments, 0)["had_object"], false);
    assert_eq!(read(&deployment.start().bootstrap(), &topic, 0)[0].0, 1);
}

#[test]
fn a_versioned_bucket_is_reported_even_if_the_object_shows_no_version() {
    let store = Store::bucket(Server::Moto);
    let mut deployment = Deployment::new(Kafka::shared(LATEST_KAFKA), "versions", store);
    let rule = "topics: ['versions*'], limits: {record_bytes: 64KiB}, action: offload";
    deployment.rules = format!("rules: [{{name: age, {rule}}}]");
    let deployment = deployment.started();
    let topic = deployment.topic("age", &[]);
    let yaml = deployment.yaml();
    deployment.produce(&topic, "before the versioning", 1);
    deployment.bucket().enable_versioning();
    deployment.produce(&topic, "expired", 2);
    deployment.produce(&topic, "versioned", 3);
    // Like this deletion, a lifecycle rule only hides the current version.
    let mut keys = deployment.store.keys().into_iter();
    deployment
        .store
        .delete(&keys.find(|key| key.ends_with(&digest(2))).unwrap());

    for offset in ["0", "1"] {
        let erased = claim(&yaml, &["erase", &topic.name, "0", offset, "--apply"], 0);
        assert_eq!(erased["not_erased"]["old_versions"], true, "{offset}");
    }
    let text = claim_text(&yaml, &["erase", &topic.name, "0", "2", "--apply"], 0).out;
    assert_mentions(&text, "old versions or soft-deleted copies");
    assert_mentions(&text, "backups of the store, and replicated buckets");
}
