"""Adapts Kubernetes manifests on standard input to `podman kube play`.

Podman cannot run a native sidecar, so it becomes an ordinary container that replaces the application. The caller runs the
probes and connects to the pod's address, so probes and published ports are removed.
"""

import sys

import yaml

KINDS = ("ConfigMap", "Deployment", "Pod")
REMOVED = ("restartPolicy", "ports", "lifecycle", "startupProbe", "livenessProbe", "readinessProbe")


def main() -> None:
    documents = [document for document in yaml.safe_load_all(sys.stdin) if document and document["kind"] in KINDS]
    for document in documents:
        if document["kind"] == "ConfigMap":
            continue
        pod = document["spec"]
        if document["kind"] == "Deployment":
            pod["replicas"] = 1
            pod = pod["template"]["spec"]
        container = (pod.pop("initContainers", None) or pod["containers"])[0]
        pod["containers"] = [{key: value for key, value in container.items() if key not in REMOVED} | {"name": "sizegate"}]
        pod["restartPolicy"] = "Never"
    yaml.safe_dump_all(documents, sys.stdout)


if __name__ == "__main__":
    main()
