//! Rehearses the rollout guide, and then the removal of a proxy whose clients have no direct access.

use sizegate_test_support::guide::Guide;

use super::backlog::Client::{FranzGo, Librdkafka, Sarama};
use super::backlog::Format;
use super::removal;
use super::stage::{Loss, Stage};

#[test]
fn the_rollout_costs_only_the_neighbours_of_refused_records_and_cuts_off_no_consumer() {
    let guide = Guide::read("docs/rollout.md");
    let mut stage = Stage::new("orders", Format::Avro, &[]);
    let observing = guide.block("mode: observe");
    let with_rule =
        observing.split("inspection:").next().unwrap().to_owned() + &guide.block("remedy:");
    let mut loss = Loss::None;
    for step in guide.steps() {
        match step.title.as_str() {
            "Check the configuration" => {
                stage.configure(&observing);
                assert_eq!(stage.run(&guide.block("--cluster")).0, 0);
                continue;
            }
            "Move the producers" => stage.start_sizegate(),
            "Choose limits" => stage.configure(&with_rule),
            "Review the violations" => continue,
            "Enforce" => {
                stage.configure(&with_rule.replace("mode: observe", "mode: enforce"));
                assert!(step.says("lose the other records of its batch"));
                loss = Loss::Neighbours(&[Librdkafka, FranzGo, Sarama]);
            }
            title => assert_eq!(title, "Block direct access (optional)"),
        }
        if step.says("Move the consumers") {
            stage.move_consumers(2);
        }
        if step.says("#preventing-direct-access") {
            stage.direct.set_blocked(true);
        }
        stage.send_backlogs(&step.title, loss);
    }
    assert_eq!((stage.waiting(), stage.failed_oversized), (0, 2 * 4 * 3));
    removal::follow(&mut stage, false);
}
