//! Follows the rollout guide.

use sizegate_test_support::guide::{Guide, Step};
use sizegate_test_support::http;

use super::families;
use crate::external::rehearsals::backlog::Fate;
use crate::external::rehearsals::config_file::{edit_rule, put_rule, remove, set};
use crate::external::rehearsals::reader::Reader;

const OBSERVING: &str = "    action: observe\n";

/// The choices that the guide leaves to its reader.
#[derive(Clone, Copy)]
pub struct Choices {
    pub topic: &'static str,
    /// Whether other rules must stay enforced. If so, the reader sets `action: observe` on the
    /// topic's rule instead of `mode: observe`.
    pub keeps_other_rules: bool,
    /// Whether the reader uses the rule that `scan` prints. Otherwise the reader uses the guide's
    /// rule, and declares a family.
    pub takes_suggestion: bool,
    pub blocks_direct_access: bool,
}

pub fn follow(reader: &mut Reader, choices: Choices) {
    let topic = choices.topic;
    let mut guide = Guide::read("docs/rollout.md").replace("orders", topic);
    if choices.takes_suggestion {
        guide = guide
            .replace("131,072", "524,288")
            .replace("131,073", "524,289");
    }
    if choices.keeps_other_rules {
        // The other rules can add advice and ignored findings to the output of `check`.
        guide = guide.replace(
            "Checked … and 1 broker: 0 errors, 0 warnings.",
            "…0 errors, 0 warnings…",
        );
    }
    reader.read(&guide, |reader, mut step| {
        match step.title.as_str() {
            "Rollout" | "Prerequisites" => return step.skip(),
            // These recipes have tests of their own.
            "Lowering a limit"
            | "A week of violations"
            | "Finding producers that bypass sizegate" => return step.skip(),
            "Turn on observe mode" => {
                observe(reader, &mut step, choices);
                reader.terminal.follow(&mut step, 0);
                return;
            }
            "Move the producers" => {
                step.expect("unless it is running");
                reader.start_sizegate(&step.take("sh"));
                reader.move_producers();
            }
            "Choose limits" => choose_limits(reader, &mut step, choices),
            "Review the violations" => {
                let path = format!("/api/v1/refusals?topic={topic}");
                let (_, refusals) = http::get(reader.admin, &path).unwrap();
                let has_violations = refusals.contains("would refuse");
                return assert_eq!(has_violations, !choices.takes_suggestion, "{refusals}");
            }
            "Enforce" => enforce(reader, &mut step, choices),
            "Block direct access (optional)" if !choices.blocks_direct_access => return,
            "Block direct access (optional)" => {
                if step.says("Move the consumers") {
                    reader.applications.move_consumers(|_| true);
                }
                reader.firewall.set_blocked(true);
            }
            _ => step.unknown(),
        }
        reader.applications.send_backlogs(&step.title);
    });
}

/// Configures sizegate to observe the topic. Makes only the changes that the step asks for, so the
/// next backlog fails if the step omits a necessary change.
fn observe(reader: &mut Reader, step: &mut Step, choices: Choices) {
    let topic = choices.topic;
    let mut lines = step.take("yaml");
    let has_rule = reader.has_rule(topic);
    reader.edit(|file| {
        if choices.keeps_other_rules {
            step.expect("omit `mode`");
            remove(&mut lines, "mode");
            if !has_rule {
                step.expect(&format!(
                    "add `{{name: {topic}, topics: [{topic}], action: observe}}`"
                ));
                put_rule(
                    file,
                    &format!("rules:\n  - name: {topic}\n    topics: [{topic}]\n{OBSERVING}"),
                );
            } else if step.says(&format!("give every rule for `{topic}` `action: observe`")) {
                edit_rule(file, topic, |rule| rule.push_str(OBSERVING));
            }
        }
        file.push_str(&lines);
    });
}

fn choose_limits(reader: &mut Reader, step: &mut Step, choices: Choices) {
    let suggested = reader.terminal.follow(step, 0);
    let topic = choices.topic;
    let mut rule = step.take("yaml");
    if choices.takes_suggestion {
        let start = suggested.find(&format!("  - name: \"{topic}\"")).unwrap();
        let lines = suggested[start..].lines().enumerate();
        let own = lines.take_while(|(index, line)| *index == 0 || line.starts_with("    "));
        rule = own.fold("rules:\n".to_owned(), |rule, (_, line)| rule + line + "\n");
    }
    // An action in the example would stay in effect after `mode: enforce`.
    assert!(!rule.contains("    action:"), "{rule}");
    if choices.keeps_other_rules
        && step.says("Unless the file has `mode: observe`, add `action: observe` to each new rule")
    {
        rule.push_str(OBSERVING);
    }
    step.expect(&format!("in place of any rule for `{topic}`"));
    reader.edit(|file| put_rule(file, &rule));
    if !choices.takes_suggestion {
        step.expect("(families.md) now");
        families::follow(reader);
    }
}

fn enforce(reader: &mut Reader, step: &mut Step, choices: Choices) {
    step.expect("Set `mode: enforce`, or remove `action: observe` from the rule");
    reader.edit(|file| {
        if choices.keeps_other_rules {
            edit_rule(file, choices.topic, |rule| remove(rule, "    action"));
        } else {
            set(file, "mode", "enforce");
        }
    });
    if !choices.takes_suggestion {
        step.expect("lose the other records of its batch");
        reader.applications.traffic(choices.topic).fate = |_| Fate::Refused;
    }
    reader.terminal.follow(step, 0);
    reader
        .terminal
        .run("sizegate check --config sizegate.yaml --cluster", 0);
}
