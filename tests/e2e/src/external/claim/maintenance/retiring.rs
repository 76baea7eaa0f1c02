//! Tests that sizegate recommends `action: redeem` for a topic that must not be offloaded. The
//! topic's existing tickets must stay redeemable after that change.

use kafka_protocol::messages::IncrementalAlterConfigsRequest;
use kafka_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};
use sizegate_test_support::admin::fetch_stored;
use sizegate_test_support::batch::random;
use sizegate_test_support::client::text;
use sizegate_test_support::stores::Store;
use sizegate_test_support::{
    Connection, HANG_TIMEOUT, Kafka, LATEST_KAFKA, Part, Record, Sizegate, batch, eventually,
};

use super::{claim_findings, deploy, deploy_on, rule};
use crate::external::claim::deployment::assert_mentions;

/// `ConfigResource.Type.TOPIC`
const TOPIC: i8 = 2;

#[test]
fn switching_to_action_redeem_clears_the_findings_and_keeps_old_values_readable() {
    for (config, count) in [
        (("cleanup.policy", "compact"), 2),
        (("retention.ms", "-1"), 1),
    ] {
        let deployment = deploy_on(Kafka::shared(LATEST_KAFKA), Store::folder(), 1, &[]);
        let topic = deployment.main_topic();
        deployment.sibling(".claim.missing");
        let produce = |proxy: &Sizegate| {
            let sent = batch([Record::value(random(100_000, 1)).key("k")]).build();
            Connection::open(proxy.bootstrap()).produce(9, -1, &[Part::new(topic, sent)])[0].code
        };
        assert_eq!(produce(deployment.proxy()), 0);
        deployment
            .kafka
            .alter_topic_config(&topic.name, &[(config.0, Some(config.1))]);
        let found = claim_findings(&deployment.yaml(), topic);
        assert_eq!(found.len(), count, "{found:#?}");
        found
            .iter()
            .for_each(|finding| assert_mentions(&finding["fix"], "`action: redeem`"));

        let advised = deployment.with_rules(&rule(&topic.name, "action: redeem"));
        assert_eq!(claim_findings(&advised.yaml(), topic).len(), 0);
        let proxy = advised.start();
        let read = fetch_stored(&proxy.bootstrap(), &topic.name, 0, 1 << 20);
        assert!(memchr::memmem::find(&read, &random(100_000, 1)).is_some());
        // The value is no longer offloaded, so the rule's limit refuses it with MESSAGE_TOO_LARGE
        // (10).
        assert_eq!(produce(&proxy), 10);
    }
}

#[test]
fn a_refused_change_of_retention_is_allowed_after_following_its_advice() {
    let deployment = deploy(Store::folder());
    let name = &deployment.main_topic().name;
    let keep_forever = |proxy: &Sizegate, is_dry_run: bool| {
        let config = AlterableConfig::default()
            .with_name(text("retention.ms"))
            .with_value(Some(text("-1")));
        let resource = AlterConfigsResource::default()
            .with_resource_type(TOPIC)
            .with_resource_name(text(name))
            .with_configs(vec![config]);
        let request = IncrementalAlterConfigsRequest::default()
            .with_resources(vec![resource])
            .with_validate_only(is_dry_run);
        Connection::open(proxy.bootstrap())
            .ask(&request, 1)
            .responses
            .remove(0)
    };
    let refusal = eventually(HANG_TIMEOUT, "the change is refused", || {
        Some(keep_forever(deployment.proxy(), true)).filter(|response| response.error_code != 0)
    });
    assert!(
        refusal
            .error_message
            .as_deref()
            .unwrap()
            .contains("action: redeem"),
        "{refusal:?}"
    );
    let advised = deployment.with_rules(&rule(name, "action: redeem"));
    let proxy = advised.start();
    assert_eq!(keep_forever(&proxy, false).error_code, 0);
}
