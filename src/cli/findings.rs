//! Formats findings for a terminal, for `check`, `align` and `claim retention-check`.

use sizegate_advice::findings::{ComparedValue, Finding};
use sizegate_policy::facts::UnreadFact;
use sizegate_protocol::text::{grouped, paragraph, shell_command};

/// The maximum number of topics named per finding. The rest are only counted.
const MAX_NAMED_TOPICS: usize = 5;

/// The maximum number of values shown for a finding whose topics are not all named.
const MAX_VALUES: usize = 10;

/// The starts of the commands that a fix can contain.
const TOOLS: [&str; 4] = [
    "for topic in ",
    "kafka-configs.sh --",
    "kafka-topics.sh --",
    "kafka-acls.sh --",
];

pub(super) fn describe(finding: &Finding) -> String {
    let mut topics: Vec<_> = finding
        .topics
        .iter()
        .take(MAX_NAMED_TOPICS)
        .cloned()
        .collect();
    if let Some(more @ 1..) = finding.topics.len().checked_sub(MAX_NAMED_TOPICS) {
        topics.push(format!("and {more} more"));
    }
    let mut text = paragraph(
        &format!("{:<8}{}  ", finding.severity.label(), finding.rule),
        &topics.join(" "),
    );
    let shown = if finding.topics.len() > MAX_NAMED_TOPICS {
        MAX_VALUES
    } else {
        usize::MAX
    };
    let values = finding.values.iter().take(shown);
    text.extend(values.map(|value| paragraph("  value  ", &format_value(value))));
    if let Some(more @ 1..) = finding.values.len().checked_sub(shown) {
        text += &paragraph("  value  ", &format!("and {more} more (see --output json)"));
    }
    text += &paragraph("  why    ", &finding.why);
    text += &instructions("  fix    ", &finding.fix);
    text.extend(
        finding
            .also
            .iter()
            .map(|also| instructions("  also   ", also)),
    );
    text
}

pub(super) fn describe_unread(fact: &UnreadFact) -> String {
    let grant = fact
        .grant
        .as_ref()
        .map(|grant| shell_command("  grant  ", grant));
    paragraph("incomplete: ", &fact.what) + &grant.unwrap_or_default()
}

/// Wraps sentences, and gives each command among them its own lines. A command extends to the end
/// of its sentence.
fn instructions(label: &str, text: &str) -> String {
    let start = TOOLS.iter().filter_map(|tool| text.find(tool)).min();
    let (first, rest) = match start.and_then(|start| text.split_at_checked(start)) {
        None if text.is_empty() => return String::new(),
        None => return paragraph(label, text),
        Some(("", _)) => {
            let (command, rest) = text.split_once(". ").unwrap_or((text, ""));
            (shell_command(label, command), rest)
        }
        Some((prose, rest)) => (paragraph(label, prose), rest),
    };
    first + &instructions(&" ".repeat(label.len()), rest)
}

fn format_value(value: &ComparedValue) -> String {
    let number = match value.value.as_u64() {
        Some(bytes) => grouped(bytes),
        None => value.value.as_str().unwrap_or_default().to_owned(),
    };
    format!("{}: {} = {number} ({})", value.of, value.key, value.source)
}

/// Names the retry and dead-letter topics that belong to no family, if there are any.
pub(crate) fn describe_without_family(topics: &[String]) -> String {
    if topics.is_empty() {
        return String::new();
    }
    let text = format!(
        "the broker's limit may be too small for these retry or dead-letter topics, whose main topics families.members \
         does not name: {}",
        topics.join(" ")
    );
    paragraph("not compared: ", &text)
}
