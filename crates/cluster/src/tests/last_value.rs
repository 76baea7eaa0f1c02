//! Tests cached limits while a broker fails. They keep their last value, and the status reports
//! their growing age.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use kafka_protocol::messages::ApiKey;
use sizegate_test_support::scripted::Request;

use super::*;

/// A function that returns the broker's faulty reply to a request.
type Script = fn(&Request) -> Vec<Step>;

#[tokio::test]
async fn cached_limits_keep_their_last_value_while_refreshes_fail() {
    // Only 4 bytes of a 100-byte frame arrive before the connection closes.
    let half: Script = |_| vec![Step::Send(vec![0, 0, 0, 100, 0, 0, 0, 1]), Step::Close];
    let script: [(&str, ApiKey, Script); 6] = [
        (
            "closes the connection at Metadata",
            ApiKey::Metadata,
            |_| vec![Step::Close],
        ),
        (
            "closes the connection at DescribeConfigs",
            ApiKey::DescribeConfigs,
            |_| vec![Step::Close],
        ),
        ("truncates the Metadata response", ApiKey::Metadata, half),
        (
            "truncates the DescribeConfigs response",
            ApiKey::DescribeConfigs,
            half,
        ),
        (
            "sends a malformed response",
            ApiKey::DescribeConfigs,
            |request| vec![Step::Send(request.raw_response(&[0xff; 40]))],
        ),
        ("is slow", ApiKey::Metadata, |_| vec![Step::Hang]),
    ];
    for (what, api, reply) in script {
        let is_on = Arc::new(AtomicBool::new(false));
        let has_failed = Arc::new(AtomicBool::new(false));
        let on = Arc::clone(&is_on);
        let failed = Arc::clone(&has_failed);
        let broker = start_scripted(move |received| {
            let fails = received.api_key == api as i16 && on.load(Relaxed);
            failed.fetch_or(fails, Relaxed);
            fails.then(|| reply(received))
        });
        put_topic(&broker, "orders", 1, Some(5_000));
        let mut config = config_for(&broker);
        config.cluster.refresh_interval = Duration::from_millis(30);
        let running = run(&config);
        running.until_up().await;
        let topic = running.cluster.topic("orders").unwrap();
        assert_eq!(
            topic.batch_limit(),
            Some((5_000, LimitSource::Topic)),
            "{what}"
        );
        is_on.store(true, Relaxed);
        running
            .until("a refresh fails", |_| has_failed.load(Relaxed))
            .await;
        // The control plane cannot read this change.
        put_topic(&broker, "orders", 1, Some(7_000));
        running
            .until("the age grows", |cluster| {
                let age = cluster.status().refresh_age;
                age.is_some_and(|age| age > Duration::from_millis(400))
            })
            .await;
        let status = running.cluster.status();
        // An unresponsive broker times out only after 30 s. Until then, the control plane is up but
        // its data is stale.
        assert!(!status.is_up || what == "is slow", "{what}: {status:?}");
        assert_eq!(
            topic.batch_limit(),
            Some((5_000, LimitSource::Topic)),
            "{what}"
        );
        assert!(
            !topic.is_retired() && running.cluster.topic("orders").is_some(),
            "{what}"
        );
        is_on.store(false, Relaxed);
        if what != "is slow" {
            running
                .until("the changed limit is read", |cluster| {
                    let orders = cluster.topic("orders");
                    orders.is_some_and(|topic| {
                        topic.batch_limit() == Some((7_000, LimitSource::Topic))
                    })
                })
                .await;
            assert!(running.cluster.status().is_up, "{what}");
        }
    }
}
