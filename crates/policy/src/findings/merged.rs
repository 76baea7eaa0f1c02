//! Merges the findings that have one cause and differ only in their topics.

use std::collections::BTreeMap;

use super::Finding;

/// The number of topics up to which a fix repeats its command. It uses a shell loop for more.
const MAX_REPEATED_COMMANDS: usize = 5;

/// The tools that change or create a topic, each with the option that names the topic.
const TOOLS: [(&str, &str); 2] = [
    ("kafka-configs.sh ", " --entity-name "),
    ("kafka-topics.sh ", " --topic "),
];

/// A finding's texts without the topic that its command changes.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Template {
    why: String,
    /// The fix up to the command that ends it, or the whole fix if there is none.
    prose: String,
    /// The command before and after the topic.
    command: Option<(String, String)>,
}

impl Template {
    /// Returns a finding's template, and the topic as its command spells it.
    fn of(finding: &Finding) -> (Self, String) {
        let parts = TOOLS.into_iter().find_map(|(tool, option)| {
            let (prose, command) = finding.fix.split_once(tool)?;
            let (before, rest) = command.split_once(option)?;
            let (topic, after) = rest.split_once(' ')?;
            let is_last = !after.contains(". ") && !after.contains(" && ");
            is_last.then(|| (prose, format!("{tool}{before}{option}"), topic, after))
        });
        let Some((prose, before, topic, after)) = parts else {
            let (why, prose) = (finding.why.clone(), finding.fix.clone());
            return (
                Self {
                    why,
                    prose,
                    command: None,
                },
                String::new(),
            );
        };
        let template = Self {
            why: finding.why.replace(&format!(" topic {topic} "), " topic "),
            prose: prose.to_owned(),
            command: Some((before, after.to_owned())),
        };
        (template, topic.to_owned())
    }

    fn fix(&self, topics: &[String]) -> String {
        let prose = &self.prose;
        let Some((before, after)) = &self.command else {
            return prose.clone();
        };
        if topics.len() > MAX_REPEATED_COMMANDS {
            return format!(
                "{prose}for topic in {}; do {before}\"$topic\" {after}; done",
                topics.join(" ")
            );
        }
        let commands = topics
            .iter()
            .map(|topic| format!("{before}{topic} {after}"));
        format!("{prose}{}", Vec::from_iter(commands).join(" && "))
    }
}

/// Merges the findings that have the same check, severity, reason and fix, each for its own topics. Keeps their order.
pub fn merge_by_cause(findings: Vec<Finding>) -> Vec<Finding> {
    let mut groups: Vec<Vec<Finding>> = Vec::new();
    let mut positions = BTreeMap::new();
    for finding in findings {
        let position = if finding.topics.is_empty() {
            groups.len()
        } else {
            let cause = (
                finding.severity,
                finding.rule,
                Template::of(&finding).0,
                finding.also.clone(),
            );
            *positions.entry(cause).or_insert(groups.len())
        };
        match groups.get_mut(position) {
            Some(group) => group.push(finding),
            None => groups.push(vec![finding]),
        }
    }
    groups.into_iter().filter_map(merge).collect()
}

fn merge(group: Vec<Finding>) -> Option<Finding> {
    let changed: Vec<String> = group
        .iter()
        .map(|finding| Template::of(finding).1)
        .collect();
    let mut group = group.into_iter();
    let mut merged = group.next()?;
    if changed.len() > 1 {
        let (template, _) = Template::of(&merged);
        merged.fix = template.fix(&changed);
        merged.why = template.why;
    }
    let first = merged.values.clone();
    for finding in group {
        merged.topics.extend(finding.topics);
        merged.values.extend(
            finding
                .values
                .into_iter()
                .filter(|value| !first.contains(value)),
        );
    }
    Some(merged)
}
