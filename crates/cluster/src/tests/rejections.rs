//! Tests the control plane and the health check against a listener that closes the connection
//! instead of answering Metadata.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use kafka_protocol::messages::ApiKey;
use sizegate_net::Connector;
use sizegate_test_support::scripted::{Broker, Step};

use super::setup::{address_of, config_for, start_scripted};
use super::{Running, run};
use crate::clock;

/// Starts a broker, a control plane and its health check. While the returned flag is set, the
/// broker closes the connection when it receives a Metadata request.
fn start(closes: bool) -> (Broker, Arc<AtomicBool>, Running) {
    let closes = Arc::new(AtomicBool::new(closes));
    let for_script = Arc::clone(&closes);
    let broker = start_scripted(move |request| {
        let is_metadata = request.api_key == ApiKey::Metadata as i16;
        (is_metadata && for_script.load(Ordering::SeqCst)).then(|| vec![Step::Close])
    });
    let config = config_for(&broker);
    let running = run(&config);
    let cluster = running.cluster.clone();
    let connector = Connector::new(&config.cluster).unwrap();
    tokio::spawn(async move { cluster.watch_health(&connector).await });
    (broker, closes, running)
}

/// Triggers health checks until the broker has received `further` more requests for `api`.
async fn check_until(running: &Running, broker: &Broker, api: ApiKey, further: usize) {
    let wanted = broker.control_requests(api) + further;
    let is_done = |cluster: &crate::Cluster| {
        cluster.note_connect_failure();
        broker.control_requests(api) >= wanted
    };
    running
        .until("the broker has received the requests", is_done)
        .await;
}

#[tokio::test]
async fn a_paused_check_sends_only_api_versions_and_withdraws_the_trust_in_its_broker() {
    let (broker, closes, running) = start(true);
    let address = address_of(&broker);
    let control_plane = &running.cluster.0.control_plane;
    let is_paused = || control_plane.rejections.is_paused(&address, clock::now());
    running.until("requests are paused", |_| is_paused()).await;
    // Wait for the in-flight requests to arrive.
    check_until(&running, &broker, ApiKey::ApiVersions, 3).await;
    let sent = broker.control_requests(ApiKey::Metadata);

    // Open a separate link, which the pause does not affect. Its response makes the control plane
    // trust the broker to serve clients without a login. A concurrent request could have the same
    // effect.
    closes.store(false, Ordering::SeqCst);
    let deadline = sizegate_net::deadline_in(super::TEST_TIMEOUT);
    let link = crate::Link::open(&control_plane.connector, &address, None, deadline);
    let metadata = link.await.unwrap().brokers(deadline).await.unwrap();
    control_plane.served(&address, &metadata);
    assert!(running.cluster.serves_anonymous(&address));
    check_until(&running, &broker, ApiKey::ApiVersions, 5).await;
    running
        .until("the broker is no longer trusted", |cluster| {
            !cluster.serves_anonymous(&address)
        })
        .await;
    assert_eq!(broker.control_requests(ApiKey::Metadata), sent + 1);
    assert_eq!(running.cluster.health_error(), None);
    assert!(running.cluster.lacks_login());

    running.cluster.reload_sasl(&config_for(&broker));
    running.until_up().await;
    running
        .until("the broker is trusted again", |cluster| {
            cluster.serves_anonymous(&address)
        })
        .await;
}

#[tokio::test]
async fn a_broker_that_closes_many_connections_while_it_restarts_is_not_paused() {
    let (broker, closes, running) = start(false);
    running.until_up().await;
    closes.store(true, Ordering::SeqCst);
    running.cluster.0.control_plane.refresh_now.notify_one();
    check_until(&running, &broker, ApiKey::Metadata, 12).await;
    assert!(!running.cluster.is_up() && !running.cluster.serves_anonymous(&address_of(&broker)));
    closes.store(false, Ordering::SeqCst);
    running.until_up().await;
}
