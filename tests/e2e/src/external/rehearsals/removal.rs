//! Follows the guide to removing sizegate, at the end of another rehearsal.

use sizegate_test_support::guide::Guide;

use super::stage::{Loss, Stage};

/// Removes sizegate. No step may cost a record, and every acknowledged record must then be in its topic.
pub fn follow(stage: &mut Stage, has_diverted: bool) {
    for step in Guide::read("docs/removing.md").steps() {
        let title = step.title.as_str();
        match title {
            "Allow direct access" => stage.direct.set_blocked(false),
            "Move the clients" => {
                stage.move_producers_back();
                stage.move_consumers(2);
            }
            "Raise the topics' limits" | "Send diverted records back" if !has_diverted => continue,
            "Stop sizegate" => assert_eq!(stage.sizegate.take().unwrap().terminate(), 0),
            _ => {}
        }
        for script in &step.commands {
            let (code, output) = stage.run(&script.replace("logs", stage.traffic.topic));
            assert_eq!(code, 0, "{script}: {output}");
        }
        // The other steps change nothing for the clients.
        if title == "Move the clients" || step.says("kafka-configs.sh") {
            stage.send_backlogs(title, Loss::None);
        }
    }
    assert_eq!(stage.waiting(), 0, "acknowledged records are missing");
}
