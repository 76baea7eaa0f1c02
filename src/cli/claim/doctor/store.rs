//! Tries every store operation that the proxy and `gc` use, on trial objects.

use std::time::{Duration, SystemTime};

use bytes::Bytes;
use sizegate_store::Put;
use sizegate_ticket::{Class, Namespace, ObjectKey};

use super::{Checks, ClaimContext, Diagnosis, remedy};

/// A trial object's age is told by the store's clock.
const CLOCKS: Duration = Duration::from_secs(300);

/// Everything that a session will ask of the store.
pub(super) async fn try_store(
    context: &ClaimContext<'_>,
    namespace: &Namespace,
    checks: &mut Checks,
) {
    let place = namespace.trial();
    let object = Bytes::from(format!("a trial of sizegate's, {}", place.key()));
    let bytes = object.len() as u64;
    let written = context.store.put(&place, &object, Duration::MAX).await;
    if let Err(failure) = written {
        checks.failed("write", Diagnosis::Error, &failure, "s3:PutObject");
        for name in [
            "read",
            "again",
            "renew",
            "missing",
            "list",
            "clock",
            "copy",
            "delete",
            "versioning",
        ] {
            checks.add(name, Diagnosis::Skipped, "nothing could be written");
        }
        return;
    }
    checks.add(
        "write",
        Diagnosis::Fine,
        format!("{} was written", namespace.uri(&place)),
    );
    match context.store.get(&place, bytes).await {
        Ok(read) if read == object => {
            checks.add("read", Diagnosis::Fine, "what was written is read, at once")
        }
        Ok(_) => checks.push(
            "read",
            Diagnosis::Error,
            "the store gives back other bytes than it was given".to_owned(),
            Some(
                "Something between here and the store changes objects: a proxy, a gateway"
                    .to_owned(),
            ),
        ),
        Err(failure) => checks.failed("read", Diagnosis::Error, &failure, "s3:GetObject"),
    }
    again(context, &place, &object, checks).await;
    renew(context, &place, checks).await;
    missing(context, &namespace.trial(), checks).await;
    clock_and_list(context, &place, checks).await;
    let target = namespace.trial();
    copy(context, (&place, &target), checks).await;
    let version = context.store.version(&place).await;
    let deleted = [
        context.store.delete(&place).await,
        context.store.delete(&target).await,
    ];
    if let Some(failure) = deleted.into_iter().find_map(Result::err) {
        checks.failed("delete", Diagnosis::Warning, &failure, "s3:DeleteObject");
        checks.add("versioning", Diagnosis::Skipped, "nothing could be deleted");
        return;
    }
    checks.add("delete", Diagnosis::Fine, "the trial objects were deleted");
    match version {
        Ok(version) => versioning(context, &place, version, checks).await,
        Err(failure) => checks.failed("versioning", Diagnosis::Warning, &failure, "s3:GetObject"),
    }
}

/// Overwrites the trial object, as the proxy does when a value is sent again and its object is old.
async fn renew(context: &ClaimContext<'_>, place: &ObjectKey, checks: &mut Checks) {
    // Another size forces the overwrite, whatever the store's clock says.
    let object = Bytes::from_static(b"renewed");
    let renewed = async {
        context.store.put(place, &object, Duration::MAX).await?;
        context.store.get(place, object.len() as u64).await
    };
    match renewed.await {
        Ok(_) => checks.add("renew", Diagnosis::Fine, "an old object can be overwritten"),
        Err(failure) => {
            let right = "permission to overwrite objects: storage.objects.delete on GCS, s3:PutObject without a \
                         condition on S3";
            checks.failed("renew", Diagnosis::Error, &failure, right);
        }
    }
}

/// Copies the trial object, as `gc` does to move an object to the trash.
async fn copy(
    context: &ClaimContext<'_>,
    (from, to): (&ObjectKey, &ObjectKey),
    checks: &mut Checks,
) {
    match context.store.copy(from, to).await {
        Ok(true) => checks.add(
            "copy",
            Diagnosis::Fine,
            "an object can be copied, which claim gc needs",
        ),
        Ok(false) => checks.add(
            "copy",
            Diagnosis::Warning,
            "the copy of an object is missing, so claim gc cannot work",
        ),
        Err(failure) => {
            let right = "s3:GetObject and s3:PutObject for CopyObject, which claim gc needs";
            checks.failed("copy", Diagnosis::Warning, &failure, right);
        }
    }
}

/// Reports whether the deleted trial object still exists as an old version.
async fn versioning(
    context: &ClaimContext<'_>,
    deleted: &ObjectKey,
    version: Option<String>,
    checks: &mut Checks,
) {
    // GCS numbers the versions of every object, so only reading the old version settles it.
    let kept = match version {
        Some(version) => context.store.has_version(deleted, &version).await,
        None => Ok(false),
    };
    let said = match kept {
        Ok(false) => {
            return checks.add("versioning", Diagnosis::Fine, "the store keeps no old version of a deleted object");
        }
        Ok(true) => "versioning is enabled: the store keeps the objects that claim gc or a lifecycle rule deletes".to_owned(),
        Err(failure) => format!("objects have version ids, so the store probably keeps deleted objects ({failure})"),
    };
    let remedy = "Add a lifecycle rule that expires noncurrent versions, or suspend versioning. Otherwise deleted values \
                  stay readable and are still billed";
    checks.push(
        "versioning",
        Diagnosis::Warning,
        said,
        Some(remedy.to_owned()),
    );
}

/// A second write of the same object must find the first.
async fn again(context: &ClaimContext<'_>, place: &ObjectKey, object: &Bytes, checks: &mut Checks) {
    match context.store.put(place, object, Duration::MAX).await {
        Ok(Put::There) => checks.add("again", Diagnosis::Fine, "an object that is there is not written twice"),
        Ok(put) => checks.push(
            "again",
            Diagnosis::Warning,
            format!("an object that is there is written again ({})", put.label()),
            Some("The store takes no conditional writes (If-None-Match): what is sent twice is uploaded twice".to_owned()),
        ),
        Err(failure) => checks.failed("again", Diagnosis::Error, &failure, "s3:GetObject"),
    }
}

/// Without the right to list, S3 says 403 for what is not there: a lost object would look like a lost right.
async fn missing(context: &ClaimContext<'_>, nowhere: &ObjectKey, checks: &mut Checks) {
    match context.store.get(nowhere, 1).await {
        Err(failure) if failure.class == Class::Missing => {
            let said = format!(
                "an object that is not there is said to be missing ({})",
                failure.code
            );
            checks.add("missing", Diagnosis::Fine, said);
        }
        Ok(_) => checks.add(
            "missing",
            Diagnosis::Error,
            "the store gives an object that nobody wrote",
        ),
        Err(failure) => {
            let mut said = format!("asked for an object that is not there: {failure}");
            said.push_str("; a lost object cannot be told from a missing permission");
            let right = "s3:ListBucket on the bucket itself";
            checks.push(
                "missing",
                Diagnosis::Error,
                said,
                Some(remedy(&failure, right)),
            );
        }
    }
}

async fn clock_and_list(context: &ClaimContext<'_>, place: &ObjectKey, checks: &mut Checks) {
    match context.store.head(place).await {
        Ok(Some(object)) => {
            let now = SystemTime::now();
            let apart = now
                .duration_since(object.written)
                .unwrap_or_else(|ahead| ahead.duration());
            if apart <= CLOCKS {
                checks.add("clock", Diagnosis::Fine, "the store's clock is ours");
            } else {
                checks.push(
                    "clock",
                    Diagnosis::Warning,
                    format!("the store's clock and ours are {} s apart", apart.as_secs()),
                    Some(
                        "Set both by NTP: an object's age decides whether it is written again"
                            .to_owned(),
                    ),
                );
            }
        }
        Ok(None) => checks.add(
            "clock",
            Diagnosis::Error,
            "what was just written is not there",
        ),
        Err(failure) => checks.failed("clock", Diagnosis::Error, &failure, "s3:GetObject"),
    }
    let folder = place
        .key()
        .rsplit_once('/')
        .map_or("", |(folder, _)| folder);
    let mut is_listed = false;
    let listed = context
        .store
        .list(folder, |object| is_listed |= object.key == place.key())
        .await;
    match listed {
        Ok(()) if is_listed => checks.add("list", Diagnosis::Fine, "objects can be listed"),
        Ok(()) => checks.add(
            "list",
            Diagnosis::Warning,
            "what was just written is not listed yet",
        ),
        Err(failure) => {
            checks.failed(
                "list",
                Diagnosis::Warning,
                &failure,
                "s3:ListBucket on the bucket itself",
            );
        }
    }
}
