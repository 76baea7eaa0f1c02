//! The policy in effect for one topic and client, and whether another one is stricter.
//!
//! Invariant: every key of a rule is compared, because the keys come from the rendered rule. A change of a key that
//! [`Effective::is_stricter_than`] does not know counts as stricter.

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use serde_json::{Map, Value, json};
use sizegate_advice::findings::Comparison;
use sizegate_config::{Bounds, Codecs, Rule, TopicConfig, duration_text};
use sizegate_policy::lifetime::Placement;
use sizegate_policy::settings::SettingsLookup;
use sizegate_policy::{ClientRules, MemberBound};
use sizegate_protocol::vocabulary::{Action, DEFAULT_MAX_MESSAGE_BYTES, Gate, OFFLOAD_MAX_BYTES};
use sizegate_ticket::StoreKind;

use super::implied::AcceptedSizes;

/// The key that shows that offloading ends, or may end, because the topic outlives its objects.
pub(super) const RETENTION: &str = "claim_check.retention";

/// The sections of a rule that [`Effective::is_stricter_than`] judges, or that refuse nothing.
const JUDGED: [&str; 6] = [
    "codecs",
    "topic_config",
    "offload",
    "divert",
    "error_code",
    "remedy",
];
/// The sections of a rule that select it, or whose effect depends on the defaults and the families.
const RESOLVED: [&str; 5] = ["name", "topics", "clients", "limits", "action"];

/// One of the two configurations.
pub(super) struct Side<'a> {
    pub comparison: Comparison<'a>,
    /// The rendered keys of each rule, such as `codecs.allow`, by the rule's name.
    keys: HashMap<&'a str, Vec<(String, Value)>>,
}

impl<'a> Side<'a> {
    pub(super) fn new(comparison: Comparison<'a>) -> Self {
        let config = comparison.config;
        let rendered = config.to_json();
        let rules = rendered
            .get("rules")
            .and_then(Value::as_array)
            .into_iter()
            .flatten();
        let keys = rules.map(|rule| {
            let sections = rule.as_object().into_iter().flatten();
            let mut keys = Vec::new();
            for (name, value) in sections
                .filter(|(name, value)| !RESOLVED.contains(&name.as_str()) && *value != "auto")
            {
                match value.as_object() {
                    Some(section) => keys.extend(
                        section
                            .iter()
                            .map(|(key, value)| (format!("{name}.{key}"), value.clone())),
                    ),
                    None => keys.push((name.clone(), value.clone())),
                }
            }
            keys
        });
        let keys = config
            .rules
            .iter()
            .map(|rule| &*rule.name)
            .zip(keys)
            .collect();
        Self { comparison, keys }
    }

    fn keys_of(&self, rule: Option<&Rule>) -> impl Iterator<Item = &(String, Value)> {
        rule.and_then(|rule| self.keys.get(&*rule.name))
            .into_iter()
            .flatten()
    }
}

/// The settings in effect for one topic and client.
pub(super) struct Effective<'a> {
    /// The value of each key that is set.
    values: Map<String, Value>,
    /// The rendered keys outside the [`JUDGED`] sections.
    unjudged: Vec<&'a str>,
    action: Action,
    frame_bytes: u64,
    limits: BTreeMap<Gate, f64>,
    /// The limits on a batch of several records, which a family does not lower.
    totals: BTreeMap<Gate, f64>,
    accepted: AcceptedSizes,
    /// The members whose unknown limits at the broker apply too.
    members: Vec<MemberBound>,
    codecs: Option<&'a Codecs>,
    topic_config: Option<&'a TopicConfig>,
    offload: Option<Offloading>,
    /// Whether the rule offloads by age without a reference store, and if so, the retention of its objects.
    expiry: Option<Duration>,
    /// Whether the settings are known of every topic that could outlive those objects.
    is_placed: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
struct Offloading {
    above_bytes: u64,
    /// The largest record that a member leaves room for.
    room_bytes: u64,
}

fn section_of(key: &str) -> &str {
    key.split_once('.').map_or(key, |(section, _)| section)
}

fn number(limit: f64) -> Value {
    if limit.fract() == 0.0 {
        json!(limit as u64)
    } else {
        json!(limit)
    }
}

impl<'a> Effective<'a> {
    pub(super) fn of(side: &'a Side<'_>, topic: &str, client: &ClientRules) -> Self {
        let comparison = &side.comparison;
        let rules = &side.comparison.policy;
        let policy = rules.for_client(topic, client);
        let own = rules.rule_for_client(topic, client);
        let rule = rules.rule_in_effect(topic, client);
        let batch = comparison.batch_limit(&policy, topic);
        let sizes = batch
            .iter()
            .chain(policy.inside_limits())
            .map(|limit| (limit.gate, limit.value as f64));
        // The ratio's own limit is rounded.
        let limits =
            BTreeMap::from_iter(sizes.chain(policy.inside.ratio.map(|ratio| (Gate::Ratio, ratio))));
        let totals = [
            policy.total_limit(comparison.learned(topic)),
            policy.total(Gate::Uncompressed).cloned(),
        ];
        let totals = BTreeMap::from_iter(
            totals
                .iter()
                .flatten()
                .map(|limit| (limit.gate, limit.value as f64)),
        );
        let mut members = policy.members.clone();
        members.retain(|member| comparison.learned(&member.topic).is_none());

        let settings_of = |name: &str| {
            comparison
                .topic(name)
                .map_or(SettingsLookup::Absent, |it| it.settings.clone())
        };
        let offload = policy.offload.as_ref().and_then(|offload| {
            let room_bytes = match rules.placement_under(offload, topic, true, settings_of) {
                Placement::Limited(outliving) => outliving.room_bytes?,
                _ => u64::MAX,
            };
            Some(Offloading {
                above_bytes: offload.above_bytes,
                room_bytes,
            })
        });
        let has_reference_store = comparison
            .config
            .claim_check
            .as_ref()
            .is_some_and(|it| it.reference_store.is_some());
        let expiring = policy
            .offload
            .as_ref()
            .filter(|it| it.store == StoreKind::Age && !has_reference_store);
        let holders = expiring
            .iter()
            .flat_map(|it| rules.deciding_topics(it, topic));
        let is_placed = holders
            .into_iter()
            .all(|name| settings_of(&name).last_read().is_some());

        let mut values = Map::from_iter([
            ("rule".to_owned(), json!(rule.map(|rule| &rule.name))),
            ("action".to_owned(), json!(policy.action)),
            ("listener.frame_bytes".to_owned(), json!(rules.frame_bytes)),
        ]);
        values.extend(
            limits
                .iter()
                .map(|(gate, limit)| (gate.limit_key().to_owned(), number(*limit))),
        );
        if !members.is_empty() {
            let names = members.iter().map(|it| {
                format!(
                    "{} - {}",
                    it.topic.replace(topic, "{main}"),
                    it.headroom_bytes
                )
            });
            values.insert("families.members".to_owned(), names.collect());
        }
        // A member inherits its main topic's rule, except for these sections.
        let is_own =
            |(key, _): &&(String, Value)| matches!(section_of(key), "codecs" | "topic_config");
        let keys = side
            .keys_of(own)
            .filter(is_own)
            .chain(side.keys_of(rule).filter(|it| !is_own(it)));
        let keys = Vec::from_iter(keys);
        values.extend(keys.iter().copied().cloned());
        let unjudged = keys
            .into_iter()
            .map(|(key, _)| key.as_str())
            .filter(|key| !JUDGED.contains(&section_of(key)));
        values.insert(
            "offload.above".to_owned(),
            json!(offload.map(|it| it.above_bytes)),
        );
        values.insert(
            OFFLOAD_MAX_BYTES.to_owned(),
            json!(policy.offload_maximum.as_ref().map(|it| it.value)),
        );
        Self {
            values,
            unjudged: unjudged.collect(),
            action: policy.action,
            frame_bytes: rules.frame_bytes,
            limits,
            totals,
            accepted: AcceptedSizes::of(&policy),
            members,
            codecs: own.and_then(|rule| rule.codecs.as_ref()),
            topic_config: own.and_then(|rule| rule.topic_config.as_ref()),
            offload,
            expiry: expiring.map(|it| it.claims.retention()),
            is_placed,
        }
    }

    fn value(&self, key: &str) -> &Value {
        self.values.get(key).unwrap_or(&Value::Null)
    }

    /// Returns the old and the new value of each key that differs.
    pub(super) fn changes_from(&self, old: &Self) -> Map<String, Value> {
        let mut changes = Map::new();
        let mut add = |key: &str, old: &Value, new: &Value| {
            if old != new {
                changes.insert(key.to_owned(), json!({"old": old, "new": new}));
            }
        };
        for key in self.values.keys().chain(old.values.keys()) {
            add(key, old.value(key), self.value(key));
        }
        for gate in [Gate::Batch, Gate::Uncompressed] {
            if [old, self]
                .iter()
                .any(|it| it.totals.get(&gate) != it.limits.get(&gate))
            {
                let [old, new] =
                    [old, self].map(|it| json!(it.totals.get(&gate).copied().map(number)));
                add(&format!("total_{}", gate.limit_key()), &old, &new);
            }
        }
        if self.loses_room(old) {
            let [old, new] = [old, self].map(|it| json!(it.expiry.map(duration_text)));
            add(RETENTION, &old, &new);
        }
        if let Some((old, new)) = old.offload.zip(self.offload) {
            let [old, new] =
                [old, new].map(|it| json!(Some(it.room_bytes).filter(|bytes| *bytes < u64::MAX)));
            add("offload.room_bytes", &old, &new);
        }
        changes
    }

    /// Returns whether fewer values are offloaded, or may be, because the objects expire too soon.
    fn loses_room(&self, old: &Self) -> bool {
        let Some((before, expiry)) = old.offload.zip(self.expiry) else {
            return false;
        };
        self.offload
            .is_none_or(|now| now.room_bytes < before.room_bytes)
            || !self.is_placed && old.expiry.is_none_or(|old| expiry < old)
    }

    /// Returns a bound on the values that reach Kafka or the store. A compressed batch bounds no value.
    fn max_value_bytes(&self) -> f64 {
        let gates = [
            Gate::Value,
            Gate::Record,
            Gate::Estimate,
            Gate::Uncompressed,
        ];
        let limits = gates
            .iter()
            .filter_map(|gate| self.limits.get(gate).copied());
        let limits = limits.filter(|_| self.offload.is_none());
        limits
            .chain(self.value(OFFLOAD_MAX_BYTES).as_f64())
            .fold(f64::INFINITY, f64::min)
    }

    /// Returns the members with an unknown limit that leave less room than before.
    pub(super) fn new_members(&self, old: &Self) -> impl Iterator<Item = &MemberBound> {
        self.members.iter().filter(move |new| {
            !old.members
                .iter()
                .any(|old| old.topic == new.topic && old.headroom_bytes >= new.headroom_bytes)
        })
    }

    /// Returns whether a record that reached Kafka or the store before may now be refused or diverted, or a topic's config that
    /// could be set before may now be refused.
    pub(super) fn is_stricter_than(&self, old: &Self) -> bool {
        // The new limits would apply to tickets, which can be larger than the old limits allow.
        let accepted = match self.offload {
            Some(_) => AcceptedSizes::default(),
            None => old.accepted,
        };
        let lowers_limit =
            lowered(&self.limits, &old.limits).any(|(gate, limit)| !accepted.implies(gate, limit));
        let lowers_total = lowered(&self.totals, &old.totals)
            .any(|(gate, limit)| !accepted.implies_total(gate, limit));
        let may_not_fit = |member: &MemberBound| {
            let room_bytes = DEFAULT_MAX_MESSAGE_BYTES.saturating_sub(member.headroom_bytes);
            !accepted.implies(Gate::Batch, room_bytes)
        };
        let stops_helping = (self.action != old.action
            && matches!(
                old.action,
                Action::Observe | Action::Offload | Action::Divert
            ))
            || old.offload.is_some() && self.offload.is_none()
            || self.loses_room(old)
            || old.values.contains_key("divert.placeholder")
                && !self.values.contains_key("divert.placeholder")
            || old.value("offload.on_store_failure") == "inline_if_fits"
                && self.value("offload.on_store_failure") == "refuse";
        // A ticket has a header.
        let adds_headers = self.limits.contains_key(&Gate::Headers)
            && (self.offload).is_some_and(|now| {
                old.offload
                    .is_none_or(|before| now.above_bytes < before.above_bytes)
            });
        let mut unjudged = self.unjudged.iter().chain(&old.unjudged);
        self.frame_bytes < old.frame_bytes
            || self.action != Action::Observe
                && (lowers_limit
                    || lowers_total
                    || self.new_members(old).any(may_not_fit)
                    || self
                        .value(OFFLOAD_MAX_BYTES)
                        .as_f64()
                        .is_some_and(|bytes| bytes < old.max_value_bytes())
                    || stops_helping
                    || adds_headers
                    || narrows_codecs(old.codecs, self.codecs)
                    || narrows_configs(old.topic_config, self.topic_config)
                    || unjudged.any(|key| self.value(key) != old.value(key)))
    }
}

/// Returns the limits that are new or lower than before.
fn lowered(
    new: &BTreeMap<Gate, f64>,
    old: &BTreeMap<Gate, f64>,
) -> impl Iterator<Item = (Gate, u64)> {
    let lower = new
        .iter()
        .filter(|(gate, new)| old.get(gate).is_none_or(|old| *new < old));
    lower.map(|(gate, limit)| (*gate, *limit as u64))
}

fn narrows_codecs(old: Option<&Codecs>, new: Option<&Codecs>) -> bool {
    new.is_some_and(
        |Codecs {
             allow,
             above_bytes,
             unless_incompressible,
         }| {
            old.is_none_or(|old| {
                old.allow.iter().any(|codec| !allow.contains(codec))
                    || *above_bytes < old.above_bytes
                    || old.unless_incompressible && (!unless_incompressible || *allow != old.allow)
            })
        },
    )
}

fn narrows_configs(old: Option<&TopicConfig>, new: Option<&TopicConfig>) -> bool {
    let narrows = |old: Option<Bounds>, new: Option<Bounds>| {
        let [(old_min, old_max), (min, max)] =
            [old, new].map(|it| (it.and_then(|it| it.min), it.and_then(|it| it.max)));
        min > old_min || max.unwrap_or(u64::MAX) < old_max.unwrap_or(u64::MAX)
    };
    new.is_some_and(
        |TopicConfig {
             max_message_bytes,
             segment_bytes,
             compression_type,
             brokers,
         }| {
            old.is_none_or(|old| {
                let drops_codec = old.compression_type.is_empty()
                    || old
                        .compression_type
                        .iter()
                        .any(|it| !compression_type.contains(it));
                narrows(old.max_message_bytes, *max_message_bytes)
                    || narrows(old.segment_bytes, *segment_bytes)
                    || !compression_type.is_empty() && drops_codec
                    || *brokers && !old.brokers
            })
        },
    )
}
