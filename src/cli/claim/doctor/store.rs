//! Tests every store operation that the proxy and `gc` use, on trial objects.

use std::time::{Duration, SystemTime};

use bytes::Bytes;
use sizegate_store::{PutOutcome, Store};
use sizegate_ticket::{FailureClass, Namespace, ObjectKey, StoreKind};

use super::{Checks, Diagnosis, remedy};

/// The maximum tolerated clock skew. An object's age is computed from the store's timestamp.
const MAX_CLOCK_SKEW: Duration = Duration::from_mins(5);

/// Runs all checks of one store.
pub(super) async fn try_store(store: &Store, namespace: &Namespace, checks: &mut Checks) {
    let object_key = namespace.trial();
    let object = Bytes::from(format!("sizegate test object {}", object_key.key()));
    let bytes = object.len() as u64;
    let written = store.put(&object_key, &object, Duration::MAX).await;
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
            checks.add(name, Diagnosis::Skipped, "the write test failed");
        }
        return;
    }
    checks.add(
        "write",
        Diagnosis::Fine,
        format!("{} was written", namespace.uri(&object_key)),
    );
    match store.get(&object_key, bytes).await {
        Ok(read) if read == object => checks.add(
            "read",
            Diagnosis::Fine,
            "a new object can be read immediately",
        ),
        Ok(_) => checks.push(
            "read",
            Diagnosis::Error,
            "the store returned different bytes than were written".to_owned(),
            Some(
                "Check whether a proxy or gateway in front of the store modifies objects"
                    .to_owned(),
            ),
        ),
        Err(failure) => checks.failed("read", Diagnosis::Error, &failure, "s3:GetObject"),
    }
    rewrite(store, &object_key, &object, checks).await;
    renew(store, &object_key, checks).await;
    missing(store, &namespace.trial(), checks).await;
    clock_and_list(store, &object_key, checks).await;
    let target = namespace.trial();
    copy(store, &object_key, &target, checks).await;
    let version = store.version(&object_key).await;
    let deleted = [store.delete(&object_key).await, store.delete(&target).await];
    if let Some(failure) = deleted.into_iter().find_map(Result::err) {
        checks.failed("delete", Diagnosis::Warning, &failure, "s3:DeleteObject");
        checks.add("versioning", Diagnosis::Skipped, "the delete test failed");
        return;
    }
    checks.add("delete", Diagnosis::Fine, "the test objects were deleted");
    match version {
        Ok(version) => versioning(store, &object_key, version, checks).await,
        Err(failure) => checks.failed("versioning", Diagnosis::Warning, &failure, "s3:GetObject"),
    }
}

/// Overwrites the trial object, as the proxy does when a value is sent again and its object is old.
async fn renew(store: &Store, object_key: &ObjectKey, checks: &mut Checks) {
    // Another size forces the overwrite, whatever the store's clock says.
    let object = Bytes::from_static(b"renewed");
    let renewed = async {
        store.put(object_key, &object, Duration::MAX).await?;
        store.get(object_key, object.len() as u64).await
    };
    match renewed.await {
        Ok(_) => checks.add(
            "renew",
            Diagnosis::Fine,
            "an existing object can be overwritten",
        ),
        Err(failure) => {
            let permission = "permission to overwrite objects: storage.objects.delete on GCS, s3:PutObject without a \
                         condition on S3";
            checks.failed("renew", Diagnosis::Error, &failure, permission);
        }
    }
}

/// Copies the trial object, as `gc` does to move an object to the trash.
async fn copy(store: &Store, from: &ObjectKey, to: &ObjectKey, checks: &mut Checks) {
    match store.copy(from, to).await {
        Ok(true) => checks.add(
            "copy",
            Diagnosis::Fine,
            "objects can be copied, as claim gc requires",
        ),
        Ok(false) => checks.add(
            "copy",
            Diagnosis::Warning,
            "the copied object is missing, so claim gc cannot work",
        ),
        Err(failure) => {
            let permission = "s3:GetObject and s3:PutObject for CopyObject, which claim gc needs";
            checks.failed("copy", Diagnosis::Warning, &failure, permission);
        }
    }
}

/// Reports whether the deleted trial object still exists as an old version.
async fn versioning(
    store: &Store,
    deleted: &ObjectKey,
    version: Option<String>,
    checks: &mut Checks,
) {
    // GCS numbers the versions of every object, so only reading the old version settles it.
    let kept = match version {
        Some(version) => store.has_version(deleted, &version).await,
        None => Ok(false),
    };
    let message = match kept {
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
        message,
        Some(remedy.to_owned()),
    );
}

/// Checks that a second write of the same object finds the first one instead of uploading again.
async fn rewrite(store: &Store, object_key: &ObjectKey, object: &Bytes, checks: &mut Checks) {
    match store.put(object_key, object, Duration::MAX).await {
        Ok(PutOutcome::There) => checks.add(
            "again",
            Diagnosis::Fine,
            "an existing object is not uploaded again",
        ),
        Ok(put) => checks.push(
            "again",
            Diagnosis::Warning,
            format!(
                "an existing object was uploaded again ({})",
                sizegate_protocol::vocabulary::StoreOutcome::from(put)
            ),
            Some(
                "The store does not support conditional writes (If-None-Match), so duplicate \
                 values are uploaded again"
                    .to_owned(),
            ),
        ),
        Err(failure) => checks.failed("again", Diagnosis::Error, &failure, "s3:GetObject"),
    }
}

/// Checks that a missing object is reported as missing. Without permission to list, S3 answers 403,
/// so a lost object would look like a missing permission.
async fn missing(store: &Store, absent_key: &ObjectKey, checks: &mut Checks) {
    match store.get(absent_key, 1).await {
        Err(failure) if failure.class == FailureClass::Missing => {
            let message = format!(
                "a nonexistent object is reported as missing ({})",
                failure.code
            );
            checks.add("missing", Diagnosis::Fine, message);
        }
        Ok(_) => checks.add(
            "missing",
            Diagnosis::Error,
            "the store returned an object that was never written",
        ),
        Err(failure) => {
            let mut message = format!("reading a nonexistent object failed: {failure}");
            message.push_str("; a lost object cannot be distinguished from a missing permission");
            let permission = "s3:ListBucket on the bucket itself";
            checks.push(
                "missing",
                Diagnosis::Error,
                message,
                Some(remedy(
                    &failure,
                    permission,
                    checks.store.unwrap_or(StoreKind::Age),
                )),
            );
        }
    }
}

async fn clock_and_list(store: &Store, object_key: &ObjectKey, checks: &mut Checks) {
    match store.head(object_key).await {
        Ok(Some(object)) => {
            let now = SystemTime::now();
            let skew = now
                .duration_since(object.written)
                .unwrap_or_else(|ahead| ahead.duration());
            if skew <= MAX_CLOCK_SKEW {
                checks.add(
                    "clock",
                    Diagnosis::Fine,
                    "the store's clock agrees with the local clock",
                );
            } else {
                checks.push(
                    "clock",
                    Diagnosis::Warning,
                    format!("the store's clock differs from the local clock by {} s", skew.as_secs()),
                    Some(
                        "Synchronise both clocks with NTP, because an object's age determines whether it is rewritten"
                            .to_owned(),
                    ),
                );
            }
        }
        Ok(None) => checks.add(
            "clock",
            Diagnosis::Error,
            "the object that was just written is missing",
        ),
        Err(failure) => checks.failed("clock", Diagnosis::Error, &failure, "s3:GetObject"),
    }
    let folder = object_key
        .key()
        .rsplit_once('/')
        .map_or("", |(folder, _)| folder);
    let mut is_listed = false;
    let listed = store
        .list(folder, |object| is_listed |= object.key == object_key.key())
        .await;
    match listed {
        Ok(()) if is_listed => checks.add("list", Diagnosis::Fine, "objects can be listed"),
        Ok(()) => checks.add(
            "list",
            Diagnosis::Warning,
            "the object that was just written is not listed yet",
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
