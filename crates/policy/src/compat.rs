//! The names that methods had in earlier releases. See `src/compat.rs` in the root package.

use std::sync::Arc;

use sizegate_config::families::{Family, Member};
use sizegate_protocol::vocabulary::Limit;

use crate::families::{MemberRecords, ReachableMember};
use crate::findings::Comparison;
use crate::libraries::framework::Framework;
use crate::libraries::library::Library;
use crate::rules::codecs::CodecRule;
use crate::rules::{Policy, TopicPolicy};

#[doc(hidden)]
impl Policy {
    #[deprecated(note = "renamed to `with_families_among`")]
    pub fn among<'a>(&self, topics: impl IntoIterator<Item = &'a Arc<str>>) -> Option<Self> {
        self.with_families_among(topics)
    }

    #[deprecated(note = "renamed to `has_client_rules`")]
    pub const fn asks_for_clients(&self) -> bool {
        self.has_client_rules()
    }

    #[deprecated(note = "renamed to `base_policy`")]
    pub fn own(&self, topic: &str) -> TopicPolicy {
        self.base_policy(topic)
    }

    #[deprecated(note = "renamed to `reachable_members`")]
    pub fn reached(
        &self,
        main: &str,
        follow: impl Fn(&Family, &Member) -> bool,
    ) -> Vec<ReachableMember<'_>> {
        self.reachable_members(main, follow)
    }

    #[deprecated(note = "renamed to `member_records`")]
    pub fn written(&self, main: &str, member: &str) -> MemberRecords {
        self.member_records(main, member)
    }
}

#[doc(hidden)]
impl Library {
    #[deprecated(note = "renamed to `tolerates_error_message`")]
    pub const fn bears_texts(self) -> bool {
        self.tolerates_error_message()
    }

    #[deprecated(note = "renamed to `shows_error_message`")]
    pub const fn shows_texts(self) -> bool {
        self.shows_error_message()
    }
}

#[doc(hidden)]
impl CodecRule {
    #[deprecated(note = "renamed to `allowed_list`")]
    pub fn words(&self) -> String {
        self.allowed_list()
    }
}

#[doc(hidden)]
impl Framework {
    #[deprecated(note = "renamed to `settings_hint`")]
    pub fn places(self, text: &str) -> Option<String> {
        self.settings_hint(text)
    }

    #[deprecated(note = "renamed to `setting_location`")]
    pub fn place_of(self, setting: &str) -> String {
        self.setting_location(setting)
    }
}

#[doc(hidden)]
impl Comparison<'_> {
    #[deprecated(note = "renamed to `accepted_batch_limit`")]
    pub fn taken_batch_limit(&self, name: &str) -> Option<Limit> {
        self.accepted_batch_limit(name)
    }
}
