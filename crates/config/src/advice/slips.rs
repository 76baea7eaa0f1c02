//! Finds slips that leave a configuration valid: typographic quotes, a missing unit, and a setting
//! that a rule forgets.

use sizegate_protocol::vocabulary::Gate;

use super::client_lists;
use crate::patterns::NamePattern;
use crate::types::{Config, Limits, Rule};

/// The quotes that word processors and chats substitute for YAML's.
const TYPOGRAPHIC_QUOTES: [char; 7] = ['“', '”', '„', '‘', '’', '«', '»'];

/// A limit on whole records below this size has probably lost its unit.
const MIN_PLAUSIBLE_BYTES: u64 = 1_000;

pub(super) fn find(config: &Config) -> Vec<String> {
    let mut advice = missing_units("`limits`", &config.limits);
    for rule in &config.rules {
        advice.extend(typographic_quotes(rule));
        advice.extend(missing_units(
            &format!("rule `{}`", rule.name),
            &rule.limits,
        ));
    }
    advice.extend(config.rules_hiding_topic_config().into_iter().map(|(first, later)| {
        format!(
            "rule `{}` has no topic_config, so that of rule `{}` does not restrict the changes that it matches, because only \
             the first matching rule applies: repeat the section there",
            first.name, later.name
        )
    }));
    advice
}

fn typographic_quotes(rule: &Rule) -> impl Iterator<Item = String> {
    let names = client_lists(rule)
        .flat_map(|it| [&it.client_ids, &it.principals, &it.software])
        .flatten();
    let is_quoted =
        |name: &String| name.starts_with(TYPOGRAPHIC_QUOTES) && name.ends_with(TYPOGRAPHIC_QUOTES);
    names.map(NamePattern::text).filter(is_quoted).map(|name| {
        format!(
            "rule `{}` has `{name}`, whose typographic quotes are part of the name: write \"{}\"",
            rule.name,
            name.trim_matches(TYPOGRAPHIC_QUOTES)
        )
    })
}

fn missing_units(owner: &str, limits: &Limits) -> Vec<String> {
    let whole = limits.inside().filter(|(gate, _)| {
        matches!(
            gate,
            Gate::Record | Gate::Value | Gate::Estimate | Gate::Uncompressed
        )
    });
    let sizes = whole.filter_map(|(gate, limit)| Some((gate.limit_key(), limit.number()?)));
    let small = sizes.filter(|(_, bytes)| (1..MIN_PLAUSIBLE_BYTES).contains(bytes));
    small
        .map(|(key, bytes)| {
            format!(
                "{owner} has {key} of only {bytes} bytes: if the unit is missing, write {bytes}KiB"
            )
        })
        .collect()
}
