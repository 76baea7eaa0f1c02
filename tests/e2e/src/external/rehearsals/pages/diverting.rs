//! Follows the diverting guide.

use sizegate_test_support::guide::{Guide, Step};

use crate::external::rehearsals::backlog::Fate;
use crate::external::rehearsals::clients::Client;
use crate::external::rehearsals::config_file::{edit_rule, put_ignore, put_rule, set};
use crate::external::rehearsals::reader::Reader;

const CHECK: &str = "sizegate check --config sizegate.yaml --cluster";

pub fn guide() -> Guide {
    Guide::read("docs/diverting.md")
}

/// Returns the outcome that the guide states for a rule without placeholders.
pub fn without_placeholders(client: Client) -> Fate {
    if client.is_idempotent() {
        Fate::Refused
    } else {
        Fate::Diverted
    }
}

/// Follows the whole guide. Calls `start_traffic` only after the guide's example record has been
/// redriven, because the output shown in the guide counts only that one record.
pub fn follow(reader: &mut Reader, start_traffic: impl Fn(&mut Reader)) {
    reader.read(&guide(), |reader, mut step| {
        match step.title.as_str() {
            "Diverting" | "Prerequisites" | "Scheduling a reminder" => return,
            "Setting up" => {
                set_up(reader, &mut step);
                reader.terminal.follow(&mut step, 0);
                return;
            }
            "Sending records back" => {
                reader.terminal.follow(&mut step, 1);
                reader.terminal.follow(&mut step, 0);
                leave_the_limit_raised(reader, &mut step);
                start_traffic(reader);
                reader.applications.traffic("logs").fate = without_placeholders;
            }
            "Placeholders" => {
                step.expect("Replace the rule");
                reader.edit(|file| put_rule(file, &step.take("yaml")));
                reader.applications.traffic("logs").fate = |_| Fate::Diverted;
            }
            _ => step.unknown(),
        }
        reader.applications.send_backlogs(&step.title);
    });
}

/// Follows the step "Setting up", up to and including the change to `action: divert`.
pub fn set_up(reader: &mut Reader, step: &mut Step) {
    step.expect("Add this rule to the file's `rules`");
    reader.edit(|file| put_rule(file, &step.take("yaml")));
    let checked = reader.terminal.follow(step, 1);
    let create = step.take("sh");
    let words = |text: &str| Vec::from_iter(text.replace('\\', "").split_whitespace()).join(" ");
    let arguments = words(&create[create.find("--create").unwrap()..]);
    assert!(words(&checked).contains(&arguments), "{checked}");
    reader.terminal.run(&create, 0);
    step.expect("Run `check --cluster` again");
    // A problem of the side topic is an error. A main topic that recompresses has a warning of its
    // own, which exits with 1.
    let checked = reader.terminal.run(&format!("{CHECK} || [ $? = 1 ]"), 0);
    assert!(checked.contains(": 0 errors, "), "{checked}");
    step.expect("Change the rule to `action: divert`");
    reader.edit(|file| edit_rule(file, "logs", |rule| set(rule, "action", "divert")));
}

/// Raises the topic's limit as if to redrive a large record, and checks that the guide's `ignore`
/// block silences the findings. Then restores the limit for the later steps.
fn leave_the_limit_raised(reader: &mut Reader, step: &mut Step) {
    reader.terminal.run(CHECK, 0);
    reader
        .kafka
        .alter_topic_config("logs", &[("max.message.bytes", Some("5000000"))]);
    reader.terminal.run(CHECK, 1);
    reader.edit(|file| put_ignore(file, &step.take("yaml")));
    reader.terminal.run(CHECK, 0);
    reader
        .kafka
        .alter_topic_config("logs", &[("max.message.bytes", None)]);
}
