//! Object keys: a prefix for each cluster and topic, followed by a name in one of three layouts.
//!
//! Invariant: a key is under its topic's prefix whatever the topic's name, and no two topics share
//! a prefix. Every segment consists of `A–Z a–z 0–9 . _ - =` and is never empty, `.` or `..`. Keys
//! therefore need no escaping in file names, bucket keys or URIs.

use std::fmt;
use std::time::SystemTime;

use sizegate_protocol::text::{first_chars, rfc3339};
use sizegate_protocol::vocabulary::labelled;
use uuid::Uuid;

use crate::origin::Origin;
use crate::ticket::{Digest, ObjectForm, Ticket};

/// The maximum length of a name that is not hashed. This is Kafka's limit for topic names, and file
/// systems accept it.
const MAX_NAME_BYTES: usize = 249;

/// The folder of the objects that test the store; no encoded topic name is this.
const TEST_FOLDER: &str = "=trial";

/// The folder of key markers; no encoded topic name is this.
const KEY_MARKERS: &str = "=keys";
/// The folder of erasure markers. It is below [`KEY_MARKERS`], where every release takes an object
/// for a marker, and where none takes a name without a dot for a key.
const ERASURE_MARKERS: &str = "erased";
/// The marker below a topic's prefix; no layout produces this name.
const TOPIC_MARKER: &str = "=topic";
/// The folder for unreferenced objects below a topic's prefix; no layout produces this name.
const TRASH: &str = "trash";

labelled! {
    /// The naming scheme for objects below a topic's prefix.
    KeyLayout {
        /// `dt=YYYY-MM-DD/SHA256`: identical values are stored once per day and can be expired by
        /// age.
        Day = "day",
        /// `SHA256`: identical values are stored once.
        Content = "content",
        /// A UUID: every record has its own object.
        Event = "event",
    }
}

/// The key of an object, relative to the store's folder.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct ObjectKey(String);

impl ObjectKey {
    /// Returns the key, with `/` between its segments.
    pub fn key(&self) -> &str {
        &self.0
    }

    /// Returns the key that the object has in the trash. The trash is also below the topic's
    /// prefix, so the same read permission covers both.
    #[must_use]
    pub fn in_trash(&self) -> Self {
        let prefix = prefix_of(&self.0);
        let name = self.0.strip_prefix(prefix).unwrap_or_default();
        Self(format!("{prefix}{TRASH}/{name}"))
    }

    /// Returns the key of the marker which records that this object was erased. Its name is a
    /// digest of the object's key, so it does not contain the value's digest.
    #[must_use]
    pub fn erasure_marker(&self) -> Self {
        let cluster = self.0.split('/').next().unwrap_or_default();
        let name = Digest::of(self.0.as_bytes());
        Self(format!("{cluster}/{KEY_MARKERS}/{ERASURE_MARKERS}/{name}"))
    }

    /// Returns the key of the marker below a topic's [prefix](Namespace::prefix).
    pub fn topic_marker(prefix: &str) -> Self {
        Self(format!("{prefix}{TOPIC_MARKER}"))
    }
}

/// Returns the cluster and topic segments of a key, ending with a slash. See [`Namespace::prefix`].
pub fn prefix_of(key: &str) -> &str {
    let second = key.match_indices('/').nth(1);
    let end = second.map_or(0, |(at, _)| at.saturating_add(1));
    key.get(..end).unwrap_or_default()
}

/// A parsed key of an object that sizegate wrote.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ParsedKey {
    /// The object's key. For an object in the trash, this is its original key.
    pub place: ObjectKey,
    /// Whether the object is in the trash.
    pub is_trash: bool,
}

/// The error for a URI that does not belong to the expected store, cluster and topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ForeignUri;

impl fmt::Display for ForeignUri {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the URI does not belong to this store, cluster and topic")
    }
}

impl std::error::Error for ForeignUri {}

/// The object keys of one cluster in one store.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Namespace {
    /// The store's URI, without a trailing slash.
    base: String,
    cluster: String,
}

impl Namespace {
    /// Creates a namespace from the configured store URI and the cluster id.
    pub fn new(base: &str, cluster: &str) -> Self {
        Self {
            base: base.trim_end_matches('/').to_owned(),
            cluster: cluster.to_owned(),
        }
    }

    /// Returns the store's address, without a trailing slash.
    pub fn address(&self) -> &str {
        &self.base
    }

    /// Returns the cluster id.
    pub fn cluster(&self) -> &str {
        &self.cluster
    }

    /// Returns the prefix of all keys of a topic, ending with a slash.
    pub fn prefix(&self, topic: &str) -> String {
        format!("{}/{}/", encoded(&self.cluster), encoded(topic))
    }

    /// Returns the prefix of all keys of the cluster, ending with a slash.
    pub fn root(&self) -> String {
        format!("{}/", encoded(&self.cluster))
    }

    /// Returns the key part of a URI in this store, without validating it.
    pub fn key_of<'a>(&self, uri: &'a str) -> Option<&'a str> {
        uri.strip_prefix(&self.base)?.strip_prefix('/')
    }

    /// Parses the key of a value of any topic. Returns `None` for test objects and for keys that no
    /// layout produces.
    pub fn own_key(&self, key: &str) -> Option<ParsedKey> {
        let below = key.strip_prefix(&self.root())?;
        let (topic, name) = below.split_once('/')?;
        if topic == TEST_FOLDER {
            return None;
        }
        let trashed = name
            .strip_prefix(TRASH)
            .and_then(|name| name.strip_prefix('/'));
        let name = trashed.unwrap_or(name);
        is_name(name).then(|| ParsedKey {
            place: ObjectKey(format!("{}{topic}/{name}", self.root())),
            is_trash: trashed.is_some(),
        })
    }

    /// Returns whether a key was produced by [`Namespace::trial`].
    pub fn is_trial(key: &str) -> bool {
        key.split('/').nth(1) == Some(TEST_FOLDER)
    }

    /// Returns whether a key is that of a topic, key or erasure marker.
    pub fn is_marker(key: &str) -> bool {
        key.split('/').nth(1) == Some(KEY_MARKERS)
            || key.strip_prefix(prefix_of(key)) == Some(TOPIC_MARKER)
    }

    /// Returns whether a folder below the [root](Namespace::root) belongs to no topic.
    pub fn is_reserved(folder: &str) -> bool {
        [TEST_FOLDER, KEY_MARKERS].contains(&folder)
    }

    /// Returns the prefix of the key markers, ending with a slash.
    pub fn key_markers(&self) -> String {
        format!("{}{KEY_MARKERS}/", self.root())
    }

    /// Returns the key of the marker which records that a signing key has been used.
    pub fn key_marker(&self, id: &str, fingerprint: &str) -> ObjectKey {
        ObjectKey(format!("{}{id}.{fingerprint}", self.key_markers()))
    }

    /// Returns the topic that a folder below the [root](Namespace::root) belongs to. The only
    /// character of a legal topic name that is encoded is a leading dot.
    pub fn topic_of(folder: &str) -> Option<String> {
        let topic = match folder.strip_prefix("=2E") {
            Some(rest) => format!(".{rest}"),
            None => folder.to_owned(),
        };
        (encoded(&topic) == folder).then_some(topic)
    }

    /// Returns the key for a value that is written at `now`. The plain and compressed forms have
    /// different keys.
    pub fn key_for_value(
        &self,
        topic: &str,
        layout: KeyLayout,
        form: ObjectForm,
        digest: &Digest,
        now: SystemTime,
    ) -> ObjectKey {
        self.key_for_event(topic, layout, form, (digest, Uuid::new_v4()), now)
    }

    /// Like [`Namespace::key_for_value`], with the name that [`KeyLayout::Event`] uses.
    pub fn key_for_event(
        &self,
        topic: &str,
        layout: KeyLayout,
        form: ObjectForm,
        (digest, event): (&Digest, Uuid),
        now: SystemTime,
    ) -> ObjectKey {
        let prefix = self.prefix(topic);
        let suffix = form.suffix();
        ObjectKey(match layout {
            KeyLayout::Day => format!("{prefix}dt={}/{digest}{suffix}", day(now)),
            KeyLayout::Content => format!("{prefix}{digest}{suffix}"),
            KeyLayout::Event => format!("{prefix}{event}{suffix}"),
        })
    }

    /// Returns a unique key for testing the store, outside every topic's prefix.
    pub fn trial(&self) -> ObjectKey {
        let cluster = encoded(&self.cluster);
        ObjectKey(format!("{cluster}/{TEST_FOLDER}/{}", Uuid::new_v4()))
    }

    /// Returns the URI of an object, as stored in its ticket.
    pub fn uri(&self, key: &ObjectKey) -> String {
        format!("{}/{}", self.base, key.0)
    }

    /// Validates the URI of a ticket on `topic` and returns its key. Any layout is accepted,
    /// because the configured layout may have changed since the ticket was issued.
    ///
    /// # Errors
    /// Fails if the URI is outside the topic's prefix, or no layout produces it for this value.
    pub fn find(
        &self,
        topic: &str,
        uri: &str,
        form: ObjectForm,
        digest: &Digest,
    ) -> Result<ObjectKey, ForeignUri> {
        let key = uri
            .strip_prefix(&self.base)
            .and_then(|rest| rest.strip_prefix('/'))
            .ok_or(ForeignUri)?;
        let name = key
            .strip_prefix(&self.prefix(topic))
            .and_then(|name| name.strip_suffix(form.suffix()))
            .ok_or(ForeignUri)?;
        let is_valid = match name.split_once('/') {
            Some((folder, name)) => is_day(folder) && name == digest.hex(),
            None => name == digest.hex() || is_uuid(name),
        };
        if is_valid {
            Ok(ObjectKey(key.to_owned()))
        } else {
            Err(ForeignUri)
        }
    }
}

/// Splits a ticket's URI into the store's address, the origin and the key. Returns `None` if no
/// layout produces the URI for the ticket's value.
///
/// A hashed name cannot be decoded, so it is recognised only as that of `cluster` or `topic`.
pub(crate) fn split_uri<'a>(
    ticket: &'a Ticket,
    cluster: &str,
    topic: &str,
) -> Option<(&'a str, Origin, ObjectKey)> {
    let (folder, _) = ticket.uri.rsplit_once('/')?;
    let prefix = match folder.rsplit_once('/')? {
        (prefix, day) if is_day(day) => prefix,
        _ => folder,
    };
    let (root, topic_segment) = prefix.rsplit_once('/')?;
    let (address, cluster_segment) = root.rsplit_once('/')?;
    let name = |segment: &str, local: &str| {
        if encoded(local) == segment {
            Some(local.to_owned())
        } else {
            decoded(segment)
        }
    };
    let origin = Origin {
        cluster: name(cluster_segment, cluster)?,
        topic: name(topic_segment, topic)?,
    };
    let namespace = Namespace::new(address, &origin.cluster);
    let key = namespace.find(&origin.topic, &ticket.uri, ticket.form, &ticket.sha256);
    Some((address, origin, key.ok()?))
}

/// Reverses [`encoded`] for a name that consists of visible ASCII characters, and can therefore be
/// shown in messages.
fn decoded(segment: &str) -> Option<String> {
    let mut parts = segment.split('=');
    let mut name = parts.next()?.to_owned();
    for part in parts {
        let (digits, rest) = part.split_at_checked(2)?;
        name.push(char::from(u8::from_str_radix(digits, 16).ok()?));
        name.push_str(rest);
    }
    let is_visible = name.bytes().all(|byte| byte.is_ascii_graphic());
    (is_visible && encoded(&name) == segment).then_some(name)
}

fn is_uuid(name: &str) -> bool {
    Uuid::parse_str(name).is_ok_and(|uuid| uuid.hyphenated().to_string() == name)
}

/// Returns whether `name` is an object name in any layout and form.
fn is_name(name: &str) -> bool {
    let is_digest = |name: &str| {
        name.len() == 64 && name.bytes().all(|b| matches!(b, b'0'..=b'9' | b'a'..=b'f'))
    };
    let bare = ObjectForm::ALL
        .into_iter()
        .filter_map(|form| name.strip_suffix(form.suffix()))
        .next_back()
        .unwrap_or(name);
    match bare.split_once('/') {
        Some((folder, name)) => is_day(folder) && is_digest(name),
        None => is_digest(bare) || is_uuid(bare),
    }
}

/// Formats the UTC date as `YYYY-MM-DD`.
fn day(now: SystemTime) -> String {
    first_chars(&rfc3339(now), "YYYY-MM-DD".len()).to_owned()
}

fn is_day(folder: &str) -> bool {
    folder.strip_prefix("dt=").is_some_and(|day| {
        day.len() == 10
            && day.bytes().enumerate().all(|(at, byte)| match at {
                4 | 7 => byte == b'-',
                _ => byte.is_ascii_digit(),
            })
    })
}

/// Encodes a name as one key segment. The characters that Kafka allows in topic names are kept,
/// except for a leading dot. Every other byte becomes `=XX`. A name that is too long for a file
/// system is replaced with its digest.
fn encoded(name: &str) -> String {
    let mut out = String::with_capacity(name.len());
    for (at, byte) in name.bytes().enumerate() {
        match byte {
            b'.' if at > 0 => out.push('.'),
            b'A'..=b'Z' | b'a'..=b'z' | b'0'..=b'9' | b'_' | b'-' => out.push(char::from(byte)),
            _ => out.push_str(&format!("={byte:02X}")),
        }
    }
    if out.len() > MAX_NAME_BYTES {
        return format!("=h{}", Digest::of(name.as_bytes()));
    }
    if out.is_empty() {
        out.push('=');
    }
    out
}

#[cfg(test)]
mod tests {
    use std::collections::HashMap;
    use std::time::{Duration, UNIX_EPOCH};

    use proptest::prelude::*;

    use super::*;

    /// 29 October 2026, 12:00 UTC.
    fn noon() -> SystemTime {
        UNIX_EPOCH + Duration::from_hours(498132)
    }

    fn namespace() -> Namespace {
        Namespace::new("s3://bucket/claims/", "4L6g3nShT-eMCtK--X86sw")
    }

    #[test]
    fn an_object_key_consists_of_the_cluster_the_topic_and_a_layout_specific_name() {
        let namespace = namespace();
        let digest = Digest::of(b"hello");
        let sha = "2cf24dba5fb0a30e26e83b2ac5b9e29e1b161e5c1fa7425e73043362938b9824";
        let uri = |layout, now| {
            let place = namespace.key_for_value(
                "library.loan.created",
                layout,
                ObjectForm::Plain,
                &digest,
                now,
            );
            namespace.uri(&place)
        };
        let prefix = "s3://bucket/claims/4L6g3nShT-eMCtK--X86sw/library.loan.created/";
        assert_eq!(uri(KeyLayout::Content, noon()), format!("{prefix}{sha}"));
        assert_eq!(
            uri(KeyLayout::Day, noon()),
            format!("{prefix}dt=2026-10-29/{sha}")
        );
        let midnight = noon() + Duration::from_hours(12);
        assert_eq!(
            uri(KeyLayout::Day, midnight - Duration::from_millis(1)),
            format!("{prefix}dt=2026-10-29/{sha}")
        );
        assert_eq!(
            uri(KeyLayout::Day, midnight),
            format!("{prefix}dt=2026-10-30/{sha}")
        );
        let event = uri(KeyLayout::Event, noon());
        assert_eq!(event.len(), prefix.len() + 36);
        assert_ne!(event, uri(KeyLayout::Event, noon()));
    }

    #[test]
    fn an_object_uri_resolves_only_for_its_own_store_cluster_and_topic() {
        let namespace = namespace();
        let digest = Digest::of(b"hello");
        let forms = |layout| ObjectForm::ALL.map(|form| (layout, form));
        for (layout, form) in KeyLayout::ALL.iter().flat_map(forms) {
            let place = namespace.key_for_value("a", *layout, form, &digest, noon());
            let uri = namespace.uri(&place);
            assert_eq!(namespace.find("a", &uri, form, &digest), Ok(place));
            for topic in ["b", "", ".", "a/b", "A"] {
                assert_eq!(namespace.find(topic, &uri, form, &digest), Err(ForeignUri));
            }
            let other = Namespace::new("s3://bucket/claims", "another");
            assert_eq!(other.find("a", &uri, form, &digest), Err(ForeignUri));
            let other = Namespace::new("s3://bucket/claim", "4L6g3nShT-eMCtK--X86sw");
            assert_eq!(other.find("a", &uri, form, &digest), Err(ForeignUri));
        }
    }

    #[test]
    fn object_keys_round_trip_and_foreign_keys_are_not_recognized() {
        let namespace = namespace();
        let digest = Digest::of(b"hello");
        let forms = |layout| ObjectForm::ALL.map(|form| (layout, form));
        for (layout, form) in KeyLayout::ALL.iter().flat_map(forms) {
            let place = namespace.key_for_value("a.b", *layout, form, &digest, noon());
            let trash = place.in_trash();
            let prefix = namespace.prefix("a.b");
            assert!(trash.key().starts_with(&format!("{prefix}trash/")));
            for (at, is_trash) in [(&place, false), (&trash, true)] {
                let place = place.clone();
                let own = namespace.own_key(at.key());
                assert_eq!(own, Some(ParsedKey { place, is_trash }), "{at:?}");
            }
            // A ticket cannot refer to the trash.
            let uri = namespace.uri(&trash);
            assert_eq!(namespace.find("a.b", &uri, form, &digest), Err(ForeignUri));
        }
        let root = namespace.root();
        for key in [
            namespace.trial().key().to_owned(),
            namespace.trial().in_trash().key().to_owned(),
            format!("another/a/{digest}"),
            format!("{root}a"),
            format!("{root}a/readme.txt"),
            format!("{root}a/trash/readme.txt"),
            format!("{root}a/trash/trash/{digest}"),
            format!("{root}a/dt=2026-10-29/readme.txt"),
            format!("{root}a/other/{digest}"),
            format!("{root}a/{digest}.gz"),
        ] {
            assert_eq!(namespace.own_key(&key), None, "{key}");
        }
    }

    #[test]
    fn a_uri_cannot_escape_the_topic_prefix() {
        let namespace = namespace();
        let digest = Digest::of(b"hello");
        let prefix = "s3://bucket/claims/4L6g3nShT-eMCtK--X86sw/a/";
        for uri in [
            format!("{prefix}../b/{digest}"),
            format!("{prefix}dt=2026-10-29/../../b/{digest}"),
            format!("{prefix}dt=2026-10-2x/{digest}"),
            format!("{prefix}dt=../{digest}"),
            format!("{prefix}{digest}/"),
            format!("{prefix}/{digest}"),
            format!("{prefix}{digest}?versionId=1"),
            format!("{prefix}{}", Digest::of(b"other")),
            prefix.to_owned(),
            format!("http://elsewhere/{digest}"),
            format!("{prefix}%2e%2e/{digest}"),
        ] {
            for form in ObjectForm::ALL {
                let found = namespace.find("a", &uri, form, &digest);
                assert_eq!(found, Err(ForeignUri), "{uri}");
            }
        }
    }

    #[test]
    fn names_are_escaped_to_safe_path_segments() {
        for (name, expected) in [
            ("orders", "orders"),
            ("a.b_c-D", "a.b_c-D"),
            (".", "=2E"),
            ("..", "=2E."),
            (".hidden", "=2Ehidden"),
            ("", "="),
            ("=", "=3D"),
            ("=2E", "=3D2E"),
            ("a/b", "a=2Fb"),
            ("a\\b\0", "a=5Cb=00"),
            ("ä", "=C3=A4"),
            ("a#1", "a=231"),
        ] {
            assert_eq!(encoded(name), expected);
        }
        let longest = "a".repeat(249);
        assert_eq!(encoded(&longest), longest);
        assert_eq!(encoded(&"a".repeat(250)).len(), 66);
        assert_eq!(encoded(&"/".repeat(100)).len(), 66);
    }

    proptest! {
        #[test]
        fn distinct_names_encode_to_distinct_safe_path_segments(names in prop::collection::vec("\\PC{0,12}|[./=]{0,4}", 2..20)) {
            let mut seen: HashMap<String, String> = HashMap::new();
            for name in names {
                let key = encoded(&name);
                prop_assert!(!key.is_empty() && key != "." && key != ".." && key.len() <= 249);
                prop_assert!(key.bytes().all(|b| b.is_ascii_alphanumeric() || b"._-=".contains(&b)));
                if let Some(other) = seen.insert(key, name.clone()) {
                    prop_assert_eq!(other, name);
                }
            }
        }
    }
}
