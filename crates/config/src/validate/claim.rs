//! Validates the `claim_check` section and a rule's `offload`, applies their defaults and reads
//! their secrets.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use sizegate_protocol::vocabulary::Action;
use sizegate_ticket::{KeyError, Keys, SigningKey, StoreUri};

use super::{entries, origins};
use crate::files::secret::{Secret, trim_secret};
use crate::mistakes::{Report, child_path};
use crate::raw::scalars::{Interval, Size, TopicTemplate};
use crate::raw::{
    Field, Key, RawClaimCheck, RawClaimKey, RawFallback, RawOffload, RawOptions, RawRedeem,
    RawRedeemSection,
};
use crate::sources::interpolate::read_secret_file;
use crate::types::claim::{
    ClaimCheck, ClaimKey, Fallback, Offload, Redeem, ReferenceStore, StoreOption, StoreOptionName,
};
use crate::types::defaults;
use crate::types::sizes::size_text;

const SECTION: &str = "claim_check";
const KEYS: &str = "claim_check.keys";
/// The advice for a signing key that is missing or too short.
const GENERATE_SECRET: &str = "generate a secret with `openssl rand -base64 32`";

/// Validates `claim_check`. Returns `None` if a required key is missing or invalid; the mistake is
/// then in `report`.
pub(super) fn section(
    raw: RawClaimCheck,
    store_option_name: StoreOptionName,
    report: &mut Report,
) -> Option<ClaimCheck> {
    if raw.store.is_absent() {
        report.missing(
            &child_path(SECTION, "store"),
            "set the object store for offloaded values, such as `store: file:///var/lib/sizegate/claims` or \
             `s3://BUCKET/FOLDER`",
        );
    }
    let keys = keys(raw.keys, report);
    let store = raw.store.value();
    let options = raw.store_options.section();
    let store_options = store
        .as_ref()
        .map(|store| {
            self::store_options(options, "store_options", store, store_option_name, report)
        })
        .unwrap_or_default();
    for (key, is_absent) in [
        (
            "reference_store_options",
            raw.reference_store_options.is_absent(),
        ),
        (
            "earlier_reference_stores",
            raw.earlier_reference_stores.is_absent(),
        ),
    ] {
        if raw.reference_store.is_absent() && !is_absent {
            report.add(
                &child_path(SECTION, key),
                "has no effect without `reference_store`",
            );
        }
    }
    let reference_store = raw.reference_store.value().map(|uri| {
        let is_same_provider = store
            .as_ref()
            .is_some_and(|store| store.scheme() == uri.scheme());
        let options = match raw.reference_store_options {
            Field::Absent if is_same_provider => store_options.clone(),
            own => self::store_options(
                own.section(),
                "reference_store_options",
                &uri,
                store_option_name,
                report,
            ),
        };
        ReferenceStore {
            uri,
            options,
            earlier: raw.earlier_reference_stores.texts(),
        }
    });
    let trusted_origins = entries(
        raw.trusted_origins,
        "claim_check.trusted_origins",
        report,
        origins::trusted_origin,
    );
    let mirrors = entries(raw.mirrors, "claim_check.mirrors", report, origins::mirror);
    Some(ClaimCheck {
        store: store?,
        store_options,
        earlier_stores: raw.earlier_stores.texts(),
        reference_store,
        keys,
        layout: raw.layout.or(defaults::LAYOUT),
        retention: raw.retention.or(Interval(defaults::RETENTION)).0,
        grace: raw.grace.or(Interval(defaults::GRACE)).0,
        fallback: fallback(raw.fallback.section()),
        trusted_origins,
        mirrors,
    })
}

fn fallback(raw: RawFallback) -> Fallback {
    Fallback {
        topic: raw
            .topic
            .or(TopicTemplate(defaults::FALLBACK_TOPIC.to_owned()))
            .0,
        on_missing: raw.on_missing.or(defaults::ON_MISSING),
        on_corrupt: raw.on_corrupt.or(defaults::ON_CORRUPT),
    }
}

fn keys(raw: crate::raw::List<RawClaimKey>, report: &mut Report) -> Vec<ClaimKey> {
    if raw.is_absent() {
        report.missing(
            KEYS,
            &format!(
                "list the keys that sign tickets, such as `keys: [{{id: k1, secret_file: /run/secrets/claim-k1}}]`; \
                 {GENERATE_SECRET}"
            ),
        );
        return Vec::new();
    }
    if matches!(&raw, Field::Valid(keys) if keys.is_empty()) {
        report.add(
            KEYS,
            format!(
                "is an empty list: at least one key is needed to sign tickets; {GENERATE_SECRET}"
            ),
        );
    }
    let keys: Vec<ClaimKey> = entries(raw, KEYS, report, key)
        .into_iter()
        .flatten()
        .collect();
    let signing = keys
        .iter()
        .filter_map(|key| SigningKey::new(&key.id, key.secret.as_bytes()).ok());
    if let Err(error @ KeyError::SameId) = Keys::new(signing) {
        report.add(KEYS, format!("is invalid: {error}"));
    }
    keys
}

fn key(raw: RawClaimKey, path: &str, report: &mut Report) -> Option<ClaimKey> {
    if raw.id.is_absent() {
        report.missing(
            &child_path(path, "id"),
            "set the id that identifies this key in tickets, such as `k1`",
        );
    }
    let secret = secret(raw.secret, raw.secret_file, path, report);
    let id = raw.id.value()?.0;
    let secret = secret?.expose().to_owned();
    match SigningKey::new(&id, secret.as_bytes()) {
        Ok(_) => {}
        Err(error @ KeyError::ShortSecret) => {
            report.add(path, format!("cannot sign: {error}; {GENERATE_SECRET}"));
        }
        Err(error) => report.add(path, format!("cannot sign: {error}")),
    }
    Some(ClaimKey { id, secret })
}

fn secret(
    secret: Key<Secret>,
    file: Key<PathBuf>,
    path: &str,
    report: &mut Report,
) -> Option<Secret> {
    let file_key = &child_path(path, "secret_file");
    match (secret, file) {
        (Field::Absent, Field::Absent) => {
            report.missing(
                &child_path(path, "secret"),
                &format!(
                    "write `secret_file: FILE`, or `secret: ${{VARIABLE}}` to take it from the environment; it must be \
                     at least 32 bytes long: {GENERATE_SECRET}"
                ),
            );
            None
        }
        (Field::Absent, file) => file
            .value()
            .and_then(|file| read_secret_file(&file, file_key, report)),
        (secret, Field::Absent) => secret.value(),
        _ => {
            report.add(
                file_key,
                "cannot be combined with `secret`: write one of the two",
            );
            None
        }
    }
}

/// Validates the store options in `section`. A key that ends in `_file` and is unknown to the store
/// names a file that holds the value.
fn store_options(
    raw: RawOptions,
    section: &str,
    store: &StoreUri,
    store_option_name: StoreOptionName,
    report: &mut Report,
) -> Vec<StoreOption> {
    let mut options = Vec::new();
    let mut spellings = BTreeMap::new();
    for (written, value) in raw.0 {
        let path = &child_path(&child_path(SECTION, section), &written);
        let Some(text) = value.value() else {
            continue;
        };
        let from_file = if store_option_name(store, &written).is_some() {
            None
        } else {
            written.strip_suffix("_file")
        };
        let key = from_file.unwrap_or(&written);
        let Some(name) = store_option_name(store, key) else {
            report.add(path, "is not an option of this store");
            continue;
        };
        let value = match from_file {
            Some(_) => {
                let file = Path::new(trim_secret(text.expose()));
                report.watch(path, file);
                read_secret_file(file, path, report)
            }
            None => Some(text),
        };
        if let Some(other) = spellings.insert(name, written.clone()) {
            report.add(
                path,
                format!("cannot be combined with `{other}`, which is the same option: write one of the two"),
            );
        }
        options.extend(value.map(|value| StoreOption {
            key: key.to_owned(),
            value: trim_secret(value.expose()).to_owned(),
        }));
    }
    options
}

/// Validates a rule's `offload`. Returns `None` unless the action is `offload` or `redeem`.
pub(super) fn offload(
    raw: Field<RawOffload>,
    action: Action,
    path: &str,
    report: &mut Report,
) -> Option<Offload> {
    if !matches!(action, Action::Offload | Action::Redeem) {
        if !raw.is_absent() {
            report.add(
                path,
                format!(
                    "has no effect with `action: {action}`: write `action: offload`. To stop offloading, write \
                     `action: redeem`, which stored tickets need. Remove the section only if the topics hold no tickets"
                ),
            );
        }
        return None;
    }
    let raw = raw.section();
    let redeem = match raw.redeem {
        Field::Valid(RawRedeem::Word(false)) => Redeem::Nobody,
        Field::Valid(RawRedeem::Section(RawRedeemSection {
            except: Field::Valid(except),
            clients,
            ..
        })) => {
            let path = child_path(&child_path(path, "redeem"), "except");
            if !clients.is_absent() {
                report.add(
                    &path,
                    "cannot be combined with `clients`: remove one of them",
                );
            }
            Redeem::Except(super::clients(except, &path, report))
        }
        Field::Valid(RawRedeem::Section(section)) => {
            let path = child_path(&child_path(path, "redeem"), "clients");
            match section.clients {
                Field::Valid(clients) => Redeem::Clients(super::clients(clients, &path, report)),
                Field::Absent => {
                    report.missing(
                        &path,
                        "list the clients that receive original values; all others receive tickets",
                    );
                    Redeem::All
                }
                Field::Invalid => Redeem::All,
            }
        }
        _ => Redeem::All,
    };
    let above_bytes = raw.above.or(Size(defaults::OFFLOAD_ABOVE_BYTES)).0;
    let max_bytes = raw.max_bytes.value();
    let max_bytes = max_bytes.and_then(|limit| limit.limit(|size| size.0).number());
    if let Some(max_bytes) = max_bytes.filter(|bytes| *bytes < above_bytes) {
        report.add(
            &child_path(path, "max_bytes"),
            format!(
                "{} is below `above` ({}): raise it, or lower `above`",
                size_text(max_bytes),
                size_text(above_bytes)
            ),
        );
    }
    Some(Offload {
        above_bytes,
        max_bytes,
        lifetime: raw.lifetime.or(defaults::LIFETIME),
        on_store_failure: raw.on_store_failure.or(defaults::ON_STORE_FAILURE),
        redeem,
    })
}
