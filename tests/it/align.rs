//! Tests that the cluster survey behind `sizegate align` copes with topics that are deleted while
//! it runs.

use kafka_protocol::messages::ApiKey;
use sizegate_cluster::TopicSelection;
use sizegate_policy::commands::Commands;
use sizegate_test_support::scripted;
use sizegate_test_support::scripted::{Broker, Step};

#[test]
fn a_topic_deleted_during_a_survey_is_omitted() {
    let topics = [
        ("stays", 1, 1_000),
        ("goes", 1, 1_000),
        ("goes-dlt", 1, 1_000),
    ];
    let broker = Broker::start_with_control_script(
        &topics,
        |_, _| None,
        |request, cluster| {
            let mut cluster = cluster.clone();
            if request.api_key == ApiKey::DescribeConfigs as i16 {
                cluster.topics.truncate(1);
            }
            Some(vec![Step::Send(scripted::default_response(
                request, &cluster,
            )?)])
        },
    );
    let cluster = crate::control_plane::unpolled(&broker.bootstrap(), &[]);
    let commands = Commands::default();
    let surveyed = cluster.survey(TopicSelection::All(&[]), &commands);
    let facts = crate::control_plane::runtime().block_on(surveyed).unwrap();
    let names: Vec<&str> = facts.topics.iter().map(|topic| &*topic.name).collect();
    assert_eq!(names, ["stays"]);
}
