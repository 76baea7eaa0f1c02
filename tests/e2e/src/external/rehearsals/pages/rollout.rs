//! Follows the rollout guide.

use sizegate_test_support::guide::{Guide, Step};
use sizegate_test_support::http;

use super::families;
use crate::external::rehearsals::backlog::Fate;
use crate::external::rehearsals::config_file::{put_rule, remove, set};
use crate::external::rehearsals::reader::Reader;

/// The ways in which the journeys' readers go through the guide.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Path {
    /// The reader has a file with a rule, takes the guide's own rule, declares a family and blocks direct access.
    OwnRule,
    /// The reader has no file, and takes the suggested rule.
    SuggestedRule,
}

pub fn follow(reader: &mut Reader, path: Path) {
    reader.read(&Guide::read("docs/rollout.md"), |reader, mut step| {
        match step.title.as_str() {
            "Rollout" => return,
            "Prerequisites" if path == Path::OwnRule => return step.skip(),
            "Prerequisites" => return reader.create_file_with_login(&step.take("yaml")),
            "Check the configuration" => {
                reader.edit(|file| file.push_str(&step.take("yaml")));
                reader.terminal.follow(&mut step, 0);
                return;
            }
            "Move the producers" => {
                reader.start_sizegate(&step.take("sh"));
                reader.move_producers();
            }
            "Choose limits" => choose_limits(reader, &mut step, path),
            "Review the violations" => {
                let (_, refusals) = http::get(reader.admin, "/api/v1/refusals").unwrap();
                return assert_eq!(
                    refusals.contains("would refuse"),
                    path == Path::OwnRule,
                    "{refusals}"
                );
            }
            "Enforce" => {
                step.expect("Set `mode: enforce`");
                reader.edit(|file| set(file, "mode", "enforce"));
                if path == Path::OwnRule {
                    step.expect("lose the other records of its batch");
                    reader.applications.traffic("orders").fate = |_| Fate::Refused;
                }
                reader.terminal.follow(&mut step, 0);
                reader
                    .terminal
                    .run("sizegate check --config sizegate.yaml --cluster", 0);
            }
            "Block direct access (optional)" if path == Path::SuggestedRule => return,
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

fn choose_limits(reader: &mut Reader, step: &mut Step, path: Path) {
    let suggested = reader.terminal.follow(step, 0);
    reader.terminal.follow(step, 0);
    let mut rule = step.take("yaml");
    if path == Path::SuggestedRule {
        let start = suggested
            .find(&reader.terminal.local("  - name: \"orders\""))
            .unwrap();
        let lines = suggested[start..].lines().enumerate();
        let own = lines.take_while(|(index, line)| *index == 0 || line.starts_with("    "));
        rule = own.fold("rules:\n".to_owned(), |rule, (_, line)| rule + line + "\n");
    }
    step.expect("in place of any rule for `orders`, and remove the `inspection` line");
    reader.edit(|file| {
        put_rule(file, &rule);
        remove(file, "inspection");
    });
    if path == Path::OwnRule {
        step.expect("(families.md) now");
        families::follow(reader);
    }
}
