"""An S3 client that is not sizegate's: boto3. It stays, because to load it takes most of a second.

A request is one JSON line: {"endpoint", "key", "secret", "bucket", "do": create|list|delete|put|upload|rename|versioning,
"object", "text", "file", "to"}. What it did is one JSON line each, and then an empty one.

list reads every object and says its key, size, sha256 and the checksum that the store keeps.
"""

import functools
import hashlib
import json
import sys

import boto3
from botocore.config import Config


@functools.lru_cache
def client(endpoint, key, secret):
    return boto3.client(
        "s3",
        endpoint_url=endpoint,
        aws_access_key_id=key,
        aws_secret_access_key=secret,
        region_name="us-east-1",
        config=Config(s3={"addressing_style": "path"}, retries={"total_max_attempts": 1}),
    )


def say(**line):
    print(json.dumps(line))


def look(s3, bucket, key):
    got = s3.get_object(Bucket=bucket, Key=key, ChecksumMode="ENABLED")
    body = got["Body"].read()
    return {
        "key": key,
        "size": len(body),
        "sha256": hashlib.sha256(body).hexdigest(),
        "checksum": got.get("ChecksumSHA256"),
    }


def act(asked):
    s3 = client(asked["endpoint"], asked["key"], asked["secret"])
    bucket, action, key = asked["bucket"], asked["do"], asked.get("object")
    if action == "create":
        s3.create_bucket(Bucket=bucket)
    elif action == "delete":
        s3.delete_object(Bucket=bucket, Key=key)
    elif action == "put":
        s3.put_object(Bucket=bucket, Key=key, Body=asked["text"].encode())
    elif action == "upload":
        with open(asked["file"], "rb") as file:
            s3.put_object(Bucket=bucket, Key=key, Body=file.read())
    elif action == "rename":
        s3.copy_object(Bucket=bucket, Key=asked["to"], CopySource={"Bucket": bucket, "Key": key})
        s3.delete_object(Bucket=bucket, Key=key)
    elif action == "versioning":
        s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})
    elif action == "list":
        for page in s3.get_paginator("list_objects_v2").paginate(Bucket=bucket):
            for entry in page.get("Contents", []):
                say(**look(s3, bucket, entry["Key"]))
    else:
        raise SystemExit(f"no such thing to do: {action}")


for line in sys.stdin:
    act(json.loads(line))
    print(flush=True)
