"""Writes an image that Buildah exported with `dir:` as an OCI archive named sizegate:TAG.

Usage: oci-archive.py DIRECTORY TAG ARCHIVE

Buildah can write OCI archives itself, but its conversion drops the health check. This script keeps the image's
configuration and Docker's media types, without which Podman ignores the health check.
Like `docker save`, it also adds a manifest.json, which Docker's classic image store needs.
"""

import gzip
import hashlib
import io
import json
import sys
import tarfile
from pathlib import Path
from typing import Any

DOCKER = "application/vnd.docker"

Descriptor = dict[str, Any]


def blob_path(descriptor: Descriptor) -> str:
    """Returns the path of a blob in the archive."""
    digest: str = descriptor["digest"]
    return "blobs/" + digest.replace(":", "/")


def archive_files(directory: Path, tag: str) -> dict[str, bytes]:
    """Returns the contents of the archive by path."""
    files: dict[str, bytes] = {}

    def read(descriptor: Descriptor) -> bytes:
        digest: str = descriptor["digest"]
        return (directory / digest.removeprefix("sha256:")).read_bytes()

    def add(kind: str, content: bytes) -> Descriptor:
        digest = "sha256:" + hashlib.sha256(content).hexdigest()
        descriptor = {"mediaType": f"{DOCKER}.{kind}", "digest": digest, "size": len(content)}
        files[blob_path(descriptor)] = content
        return descriptor

    def compressed(layer: bytes) -> bytes:
        return layer if layer.startswith(b"\x1f\x8b") else gzip.compress(layer, compresslevel=6, mtime=0)

    source = json.loads((directory / "manifest.json").read_bytes())
    config = add("container.image.v1+json", read(source["config"]))
    layers = [add("image.rootfs.diff.tar.gzip", compressed(read(layer))) for layer in source["layers"]]
    kind = "distribution.manifest.v2+json"
    manifest = {"schemaVersion": 2, "mediaType": f"{DOCKER}.{kind}", "config": config, "layers": layers}
    image = add(kind, json.dumps(manifest).encode())
    image["annotations"] = {
        "io.containerd.image.name": f"docker.io/library/sizegate:{tag}",
        "org.opencontainers.image.ref.name": f"sizegate:{tag}",
    }
    docker = {"Config": blob_path(config), "RepoTags": [f"sizegate:{tag}"], "Layers": list(map(blob_path, layers))}
    documents = {
        "oci-layout": {"imageLayoutVersion": "1.0.0"},
        "index.json": {"schemaVersion": 2, "mediaType": "application/vnd.oci.image.index.v1+json", "manifests": [image]},
        "manifest.json": [docker],
    }
    return files | {path: json.dumps(document).encode() for path, document in documents.items()}


def main() -> None:
    directory, tag, archive = sys.argv[1:]
    with tarfile.open(archive, "w") as tar:
        for path in ("blobs", "blobs/sha256"):
            entry = tarfile.TarInfo(path)
            entry.type, entry.mode = tarfile.DIRTYPE, 0o755
            tar.addfile(entry)
        for path, content in sorted(archive_files(Path(directory), tag).items()):
            entry = tarfile.TarInfo(path)
            entry.size = len(content)
            tar.addfile(entry, io.BytesIO(content))


if __name__ == "__main__":
    main()
