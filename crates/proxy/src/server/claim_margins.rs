//! Periodically compares the retention of stored objects with the time that their tickets can
//! remain on the broker, and exports the margin as a metric.
//!
//! Invariant: an unknown margin is not exported. A topic without objects that expire has no margin,
//! and neither has a fallback topic unless it is compacted.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use sizegate_cluster::TopicSelection;
use sizegate_policy::commands::Commands;
use sizegate_policy::facts::{ClusterFacts, TopicFacts};
use sizegate_policy::lifetime::Placement;
use sizegate_policy::{ClaimRules, Policy};
use sizegate_ticket::StoreKind;
use tokio_util::sync::CancellationToken;

use super::families::run_blocking;
use crate::shared::Shared;

/// The interval between updates. Retention settings rarely change, and margins are measured in
/// days.
const CHECK_INTERVAL: Duration = Duration::from_mins(1);
/// The time for the brokers to apply a change. It also bounds how often clients can cause an
/// update.
const CHANGE_DELAY: Duration = Duration::from_secs(3);
/// The retry interval while the cluster cannot be read.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// The maximum number of topics to check. It equals the default number of topics that get their own
/// metrics.
const MAX_TOPICS: usize = 1_000;

/// Updates the margins of topics that may hold expiring tickets until shutdown.
pub(super) async fn follow(shared: Arc<Shared>, shutdown: CancellationToken) {
    let Some(claims) = &shared.claims else {
        return;
    };
    let mut short = BTreeSet::new();
    loop {
        let Some(updated) = shutdown
            .run_until_cancelled(update(&shared, &mut short))
            .await
        else {
            return;
        };
        let interval = updated.map_or(RETRY_INTERVAL, |()| CHECK_INTERVAL);
        let after_change = async {
            claims.retention_changed.notified().await;
            tokio::time::sleep(CHANGE_DELAY).await;
        };
        tokio::select! {
            biased;
            () = shutdown.cancelled() => return,
            () = tokio::time::sleep(interval) => {}
            () = after_change => {}
        }
    }
}

/// Returns the policy with the families among the current topics. The installed policy's families
/// can lag behind them.
fn regrouped_policy(shared: &Shared) -> Arc<Policy> {
    let policy = shared.policy.load_full();
    let regrouped = policy.with_families_among(&shared.topic_names());
    regrouped.map_or(policy, Arc::new)
}

/// Updates the margins once, and logs the topics that join `short`. Returns `None` if the topics
/// are not known yet, or the cluster could not be read.
async fn update(shared: &Arc<Shared>, short: &mut BTreeSet<String>) -> Option<()> {
    let claims = shared.claims.as_ref()?;
    let topics = shared.cluster.topics();
    topics.first()?;
    // A topic is logged only once, and its warning depends on whether it is a family member.
    let policy = run_blocking(shared, regrouped_policy).await?;
    let mut names = Vec::new();
    for topic in topics.iter().map(|topic| &*topic.name) {
        // Existing objects keep expiring after their rule has changed.
        let has_objects = async || match claims.namespace(&shared.cluster) {
            Some(namespace) if shared.holds_tickets(topic) => {
                claims
                    .handle()
                    .store()
                    .has_values(&namespace.prefix(topic))
                    .await
                    == Ok(true)
            }
            _ => false,
        };
        let placement = policy.placement(topic, |name| shared.cluster.settings(name));
        let may_expire = match placement {
            Some(Placement::Store(StoreKind::Reference)) => policy.expiring_copies(topic).is_some(),
            _ => policy.expiring_tickets(topic).is_some(),
        };
        if names.len() < MAX_TOPICS && (may_expire || has_objects().await) {
            names.push(topic.to_owned());
        }
    }
    let surveyed = if names.is_empty() {
        ClusterFacts::default()
    } else {
        let commands = Commands::default();
        let survey = shared
            .cluster
            .survey(TopicSelection::Named(&names), &commands);
        survey.await.ok()?
    };
    let rules = policy.claim_rules();
    let margin =
        |topic: &TopicFacts| Some((topic.name.to_string(), margin_seconds(topic, rules?)?));
    let margins = BTreeMap::from_iter(surveyed.topics.iter().filter_map(margin));
    let now_short = margins
        .iter()
        .filter(|(_, seconds)| **seconds < 0.0)
        .map(|(topic, _)| topic.clone());
    let now_short: BTreeSet<String> = now_short.collect();
    for topic in now_short.difference(short) {
        let settings_of = |name: &str| match surveyed.topic(name) {
            Some(topic) => topic.settings.clone(),
            None => shared.cluster.settings(name),
        };
        let effect = match policy.placement(topic, settings_of) {
            Some(Placement::LastResort(_)) => {
                ", but as a family member it still offloads by age any batch that the broker would refuse"
            }
            Some(Placement::Limited(_) | Placement::Store(StoreKind::Reference)) => {
                ", which stops offloading by age"
            }
            Some(Placement::Store(StoreKind::Age) | Placement::Postponed(_)) | None => "",
        };
        tracing::warn!(
            target: "sizegate::redeem",
            topic,
            "the topic is compacted or keeps records longer than claim_check.retention{effect}; any tickets that it has can \
             outlive their objects: run `sizegate claim retention-check`"
        );
    }
    *short = now_short;
    shared.metrics.claims().set_margins(margins);
    Some(())
}

/// Returns a topic's margin, which is negative infinity if no retention of the objects suffices.
fn margin_seconds(topic: &TopicFacts, rules: &ClaimRules) -> Option<f64> {
    let retention = topic.settings.retention()?;
    if rules.is_fallback(&topic.name) {
        return retention.compacts()?.then_some(f64::NEG_INFINITY);
    }
    let need = retention.requirement(Duration::ZERO, rules.retention())?;
    let seconds = need.margin_seconds();
    Some(seconds.map_or(f64::NEG_INFINITY, |seconds| seconds as f64))
}

#[cfg(test)]
mod tests {
    use kafka_protocol::messages::ApiKey;
    use kafka_protocol::messages::describe_configs_response::DescribeConfigsResourceResult;
    use sizegate_test_support::HANG_TIMEOUT;
    use sizegate_test_support::client::text;
    use sizegate_test_support::fixtures::tickets::SECRET;
    use sizegate_test_support::scripted::{Broker, Cluster, Request, Step};

    use super::*;
    use crate::testing::{CapturedLog, config_for};

    /// Reports that every topic keeps its records for 30 days.
    fn with_long_retention(request: &Request, cluster: &Cluster) -> Option<Vec<Step>> {
        if request.api_key != ApiKey::DescribeConfigs as i16 {
            return None;
        }
        let configs = [
            ("retention.ms", "2592000000"),
            ("segment.ms", "604800000"),
            ("cleanup.policy", "delete"),
        ];
        let configs = configs.map(|(name, value)| {
            DescribeConfigsResourceResult::default()
                .with_name(text(name))
                .with_value(Some(text(value)))
        });
        let mut response = cluster.describe_configs(&request.decode());
        for result in &mut response.results {
            result.configs.extend(configs.clone());
        }
        Some(vec![Step::Send(request.response(&response))])
    }

    #[tokio::test]
    async fn a_member_is_recognised_although_a_failed_login_has_left_the_topics_ungrouped() {
        let log = CapturedLog::start();
        let topics = ["scans", "scans-dlq"].map(|name| (name, 1, 1_048_588));
        let broker = Broker::start_with_control_script(&topics, |_, _| None, with_long_retention);
        let store = tempfile::tempdir().unwrap();
        let yaml = format!(
            "claim_check: {{store: 'file://{}', keys: [{{id: k, secret: '{SECRET}'}}]}}\n\
             rules: [{{name: scans, topics: ['scans*'], action: offload}}]",
            store.path().display()
        );
        let shared = crate::build(&config_for(&broker.bootstrap(), &yaml).unwrap()).unwrap();
        // A failed login ends the wait for the families. The test then reads the topics, but does
        // not start the task that would group them a moment later.
        shared.grouped.set(()).unwrap();
        let check = async {
            while update(&shared, &mut BTreeSet::new()).await.is_none() {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        };
        tokio::select! {
            biased;
            () = shared.cluster.run(CancellationToken::new()) => panic!("the control plane ended"),
            checked = tokio::time::timeout(HANG_TIMEOUT, check) => checked.unwrap(),
        }

        assert!(shared.policy.load().families().all().is_empty());
        let warnings = log.lines_with("keeps records longer");
        let [of_main, of_member] = &warnings[..] else {
            panic!("{warnings:?}");
        };
        assert!(
            of_main.contains("which stops offloading by age"),
            "{of_main}"
        );
        assert!(of_member.contains("as a family member"), "{of_member}");
    }
}
