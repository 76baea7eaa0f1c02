//! Validates `claim_check.trusted_origins` and `claim_check.mirrors`.

use crate::mistakes::{Report, child_path};
use crate::raw::scalars::CopyName;
use crate::raw::{Field, RawMirror, RawTrustedOrigin};
use crate::types::origins::{Mirror, TOPIC, TrustedOrigin};

pub(super) fn trusted_origin(
    raw: RawTrustedOrigin,
    path: &str,
    report: &mut Report,
) -> TrustedOrigin {
    let topics = &child_path(path, "topics");
    if raw.topics.is_absent() {
        report.missing(
            topics,
            "list the topics that the tickets were issued for, such as `topics: [scans]`",
        );
    } else if matches!(&raw.topics, Field::Valid(topics) if topics.is_empty()) {
        report.add(topics, "is an empty list: no ticket would be trusted");
    }
    let keeps_name = match &raw.copied_to {
        Field::Absent => true,
        Field::Invalid => false,
        Field::Valid(name) => name.0.0 == TOPIC,
    };
    if keeps_name && raw.cluster_id.is_absent() {
        report.add(
            path,
            "has no effect: write `cluster_id` for tickets of another cluster, or `copied_to` for tickets that were \
             copied to another topic",
        );
    }
    TrustedOrigin::new(
        raw.cluster_id.value().map(|id| id.0),
        raw.topics.texts(),
        raw.copied_to.or(CopyName(TOPIC.to_owned())).0,
    )
}

pub(super) fn mirror(raw: RawMirror, path: &str, report: &mut Report) -> Mirror {
    if raw.cluster_id.is_absent() {
        report.missing(
            &child_path(path, "cluster_id"),
            "set the id of the cluster that holds the copies",
        );
    }
    Mirror {
        cluster_id: raw.cluster_id.value().map_or_default(|id| id.0),
        config_file: raw.config_file.value(),
    }
}
