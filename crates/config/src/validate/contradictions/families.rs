//! Finds families that cannot be satisfied.

use std::collections::HashMap;

use super::rule_index::kind_and_text;
use crate::families::{first_declaring, named_topics};
use crate::mistakes::{Report, child_path};
use crate::types::sizes::size_text;
use crate::types::{Config, Decode, FamilyConfig};

/// Reports cycles, duplicate main topics, topics that are their own members, and writers that the
/// headroom uses up.
pub(super) fn find(config: &Config, report: &mut Report) {
    cycles(config, report);
    let mut mains = HashMap::new();
    for (i, family) in config.families.members.iter().enumerate() {
        let path = format!("families.members[{i}]");
        if family.enforce {
            writer(config, family, &path, report);
        }
        let earlier = *mains.entry(kind_and_text(&family.main)).or_insert(i);
        if earlier != i {
            let location = report.location_of(&format!("families.members[{earlier}].main"));
            let text = format!("`{}` already has a family ({location})", family.main.text());
            report.contradiction(&[&child_path(&path, "main")], text);
        }
        for (key, members) in [
            ("retry", &family.retry),
            ("dead_letter", &family.dead_letter),
        ] {
            for (j, member) in members.iter().enumerate() {
                let path = format!("{path}.{key}[{j}]");
                if *member == family.main {
                    report.contradiction(
                        &[&path],
                        format!("`{}` is the main topic itself", member.text()),
                    );
                }
            }
        }
    }
}

/// Reports families that are members of each other. Only topics that the configuration names
/// exactly are considered: they form a cycle whatever other topics exist.
fn cycles(config: &Config, report: &mut Report) {
    let names = named_topics(config.families.declared());
    for cycle in config.families.among(&names).cycles() {
        if report.is_full() {
            return;
        }
        let position = first_declaring(config.families.declared(), &cycle);
        let path = format!("families.members[{}]", position.unwrap_or(0));
        let topics: Vec<&str> = cycle
            .iter()
            .chain(cycle.first())
            .map(|topic| &**topic)
            .collect();
        let text = format!(
            "forms a cycle: {}. Each topic has the next as a retry or dead-letter topic, so it would need a lower \
             limit than the next; choose one main topic",
            topics.join(", ")
        );
        report.contradiction(&[&child_path(&path, "main")], text);
    }
}

/// Checks `writer_max_request_size`: it must exceed the headroom, and enforcing it requires
/// decoding.
fn writer(config: &Config, family: &FamilyConfig, path: &str, report: &mut Report) {
    const HEADROOM: &str = "families.headroom";
    let Some(writer) = family.writer_max_request_size.number() else {
        return;
    };
    let key = child_path(path, "writer_max_request_size");
    let main = child_path(path, "main");
    let headroom = config.families.headroom_bytes;
    if writer <= headroom {
        let text = format!(
            "`{}` leaves nothing for `{}` after families.headroom ({}) is subtracted: use the max.request.size of the \
             producer that writes its retries and dead letters, or `none` if that is known to be large enough",
            size_text(writer),
            family.main.text(),
            size_text(headroom)
        );
        report.contradiction(&[&key, HEADROOM, &main], text);
    }
    if config.decode == Decode::Never {
        report.contradiction(
            &[&key, "inspection.decode", &main],
            "needs compressed batches to be decoded, but `inspection.decode` is `never`: write `when_needed` there, \
             or `none` here if the max.request.size of the producer of retries and dead letters is known to be large \
             enough",
        );
    }
}
