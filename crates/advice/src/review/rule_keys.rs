//! Selects the keys of a rule that are compared as they are written.

use sizegate_config::{Codecs, Limits, Offload, Rule, TopicConfig};
use sizegate_policy::{ClientRules, Policy};
use sizegate_protocol::vocabulary::ErrorCode;

/// The keys of the rules in effect for one topic and client, except for the limits and the action.
#[derive(Default)]
pub(super) struct RuleKeys<'a> {
    pub name: Option<&'a str>,
    pub topic_config: Option<&'a TopicConfig>,
    pub codecs: Option<&'a Codecs>,
    pub offload: Option<&'a Offload>,
    pub side_topic: Option<&'a str>,
    pub placeholder: Option<&'a str>,
    pub error_code: Option<ErrorCode>,
    pub remedy: Option<&'a str>,
}

impl<'a> RuleKeys<'a> {
    /// Combines the rules that apply to a topic. They differ for a member, which inherits its main
    /// topic's rule except for `topic_config` and `codecs`.
    pub(super) fn new(policy: &'a Policy, topic: &str, client: &ClientRules) -> Self {
        let own = policy.rule_for_client(topic, client);
        let of_codecs = policy.codec_rule(topic, client);
        let in_effect = policy.rule_in_effect(topic, client);
        Self {
            topic_config: own.map_or_default(Self::of).topic_config,
            codecs: of_codecs.map_or_default(Self::of).codecs,
            ..in_effect.map_or_default(Self::of)
        }
    }

    fn of(rule: &'a Rule) -> Self {
        let Rule {
            name,
            // These two only select the rule.
            topics: _,
            clients: _,
            // The action and the limits also depend on the mode, the defaults and the families, so
            // `Effective` takes them from the resolved policy.
            action: _,
            limits:
                Limits {
                    batch_bytes: _,
                    uncompressed_bytes: _,
                    record_bytes: _,
                    estimate_bytes: _,
                    key_bytes: _,
                    value_bytes: _,
                    headers_bytes: _,
                    ratio: _,
                },
            topic_config,
            codecs,
            offload,
            side_topic,
            placeholder,
            error_code,
            remedy,
        } = rule;
        Self {
            name: Some(name),
            topic_config: topic_config.as_ref(),
            codecs: codecs.as_ref(),
            offload: offload.as_ref(),
            side_topic: side_topic.as_deref(),
            placeholder: placeholder.as_deref(),
            // The review shows `auto` as unset.
            error_code: (*error_code != ErrorCode::Auto).then_some(*error_code),
            remedy: remedy.as_deref().filter(|text| *text != "auto"),
        }
    }
}
