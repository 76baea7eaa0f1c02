//! Follows the steps that remove the claim check from a family while sizegate stays in use.
//!
//! The test performs a safety measure only if the guide's text asks for it. If the guide omits a
//! necessary measure, the next backlog fails.

use sizegate_test_support::guide::{Guide, Step, is_abridged};

use super::claim_check::{CHECK, LIMIT, TOPIC, expire_records};
use super::families::MEMBERS;
use crate::external::rehearsals::config_file::{edit_rule, remove, set};
use crate::external::rehearsals::reader::Reader;

pub fn follow(reader: &mut Reader) {
    // Restore the family's original `writer_max_request_size`. Offloading also works with that
    // value, so a reader may never have changed it.
    reader.edit(|file| set(file, "writer_max_request_size", "1MiB"));
    let guide = Guide::read("docs/claim-operations.md").part("Removing the claim check");
    reader.read(
        &guide.replace("scans", TOPIC),
        |reader, mut step| match step.title.as_str() {
            "Removing the claim check" => step.expect("together with its family's members"),
            "Raise the limits" => raise_limits(reader, &mut step),
            "Stop offloading" => {
                step.expect("`action: redeem`");
                reader.edit(|file| edit_rule(file, TOPIC, |rule| set(rule, "action", "redeem")));
                reader.applications.send_backlogs(&step.title);
                reader.terminal.follow(&mut step, 0);
            }
            "Check the fallback topics" => for_each_topic(reader, &mut step),
            "Wait for the tickets to expire" => {
                expire_records(reader);
                for_each_topic(reader, &mut step);
            }
            "Delete what is left" => delete_the_rest(reader, &step),
            _ => step.unknown(),
        },
    );
    reader.terminal.run(CHECK, 0);
}

/// Runs the step's command for the main topic and for each member.
fn for_each_topic(reader: &Reader, step: &mut Step) {
    let command = step.take("sh");
    let outputs = [TOPIC].into_iter().chain(MEMBERS);
    let outputs = outputs.map(|topic| reader.terminal.run(&command.replace(TOPIC, topic), 0));
    let shown = step.take_if("text").unwrap_or_else(|| "…".to_owned());
    for output in outputs {
        assert!(is_abridged(&shown, &output), "{output}");
    }
}

fn raise_limits(reader: &mut Reader, step: &mut Step) {
    let raise = step.take("sh");
    if let Some((_, rest)) = step.text.split_once("plus the headroom, here to ") {
        let bytes = rest.split_once('.').unwrap().0.replace(',', "");
        for member in MEMBERS {
            reader
                .terminal
                .run(&raise.replace(TOPIC, member).replace(LIMIT, &bytes), 0);
        }
    }
    if step.says("`writer_max_request_size: none`") {
        reader.edit(|file| set(file, "writer_max_request_size", "none"));
    }
    reader.terminal.run(&raise, 0);
    step.expect("every size in the rule's `limits`");
    reader.edit(|file| edit_rule(file, TOPIC, |rule| set(rule, r"\w+_bytes", LIMIT)));
}

/// Performs the step's actions in the order that the guide lists them, and sends a backlog after
/// the restart.
fn delete_the_rest(reader: &mut Reader, step: &Step) {
    let position = |words: &str| step.text.find(words).expect(words);
    let delete_topics = |reader: &Reader| {
        for topic in [TOPIC].into_iter().chain(MEMBERS) {
            reader.kafka.delete_topic(&format!("{topic}.claim.missing"));
        }
    };
    let are_topics_first = position("Delete the fallback topics")
        < position("Delete `claim_check` and the offloading rules' `action` and `offload`");
    if are_topics_first {
        delete_topics(reader);
    }
    reader.edit_and_restart(|file| {
        remove(file, "claim_check");
        edit_rule(file, TOPIC, |rule| {
            remove(rule, "    action");
            remove(rule, "    offload");
        });
    });
    reader.terminal.run("rm -r store claim-k1 claim-k2", 0);
    reader.applications.send_backlogs(&step.title);
    if !are_topics_first {
        delete_topics(reader);
    }
}
