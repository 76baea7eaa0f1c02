"""placement.py CHART   installs and upgrades the chart on pools of Node objects, and fails if replicas share a node.

check-deploy.sh supplies the API server, the scheduler and the controller manager. This program stands in for the kubelets.
"""

import json
import subprocess
import sys
import time
from dataclasses import dataclass
from typing import Any

Object = dict[str, Any]

# The percentage of each node that other pods request, for each pool of a layout. Equal, empty nodes hide faults.
LOADS = [(3, 3, 3), (3, 45, 80), (80, 3, 80), (45, 80, 45), (45, 3, 3)]
NODE_MILLICORES = 8_000
NODE_MIB = 32_000
ROLLOUT_TIMEOUT_SECONDS = 180


@dataclass(frozen=True)
class Pool:
    """The nodes that one release selects, as if they were a cluster of its own."""

    name: str
    loads: tuple[int, ...]
    replicas: int
    has_zones: bool


POOLS = [
    *(Pool(f"no-zones-{n}", loads, replicas=2, has_zones=False) for n, loads in enumerate(LOADS)),
    *(Pool(f"two-nodes-{n}", loads[:2], replicas=2, has_zones=True) for n, loads in enumerate(LOADS)),
    *(Pool(f"three-zones-{n}", loads, replicas=3, has_zones=True) for n, loads in enumerate(LOADS)),
    Pool("one-node", (3,), replicas=2, has_zones=False),
]


def run(*command: str, stdin: str = "") -> str:
    return subprocess.run(command, input=stdin, stdout=subprocess.PIPE, text=True, check=True).stdout


def get(kind: str) -> list[Object]:
    items: list[Object] = json.loads(run("kubectl", "get", kind, "-o", "json"))["items"]
    return items


def submit(objects: list[Object], *arguments: str) -> None:
    if objects:
        run("kubectl", *arguments, "-f", "-", stdin=json.dumps({"apiVersion": "v1", "kind": "List", "items": objects}))


def resources(percent: int) -> dict[str, str]:
    return {"cpu": f"{NODE_MILLICORES * percent // 100}m", "memory": f"{NODE_MIB * percent // 100}Mi"}


def create_nodes() -> None:
    objects: list[Object] = [{"kind": "ServiceAccount", "metadata": {"name": "default"}}]
    for pool in POOLS:
        for index, load in enumerate(pool.loads):
            name = f"{pool.name}-{index}"
            labels = {"pool": pool.name, "kubernetes.io/hostname": name}
            if pool.has_zones:
                labels["topology.kubernetes.io/zone"] = f"zone-{index}"
            status = {"capacity": {**resources(100), "pods": "110"}, "conditions": [{"type": "Ready", "status": "True"}]}
            container = {"name": "load", "image": "load", "resources": {"requests": resources(load)}}
            objects.append({"kind": "Node", "metadata": {"name": name, "labels": labels}, "status": status})
            objects.append({"kind": "Pod", "metadata": {"name": name}, "spec": {"nodeName": name, "containers": [container]}})
    submit([{"apiVersion": "v1", **each} for each in objects], "create", "--namespace", "default")
    run("kubectl", "taint", "nodes", "--selector", "pool", "node.kubernetes.io/not-ready-")


def act_as_kubelets() -> None:
    """Reports each scheduled pod as ready, and removes each terminating one."""
    started, stopped = [], []
    ready = {"type": "Ready", "status": "True", "lastTransitionTime": time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())}
    for pod in get("pods"):
        if "deletionTimestamp" in pod["metadata"]:
            stopped.append(pod["metadata"])
        elif "nodeName" in pod["spec"] and pod["status"]["phase"] == "Pending":
            pod["status"].update(phase="Running", conditions=[ready])
            del pod["metadata"]["resourceVersion"]
            started.append(pod)
    submit(started, "replace", "--subresource", "status")
    for metadata in stopped:
        path = f"/api/v1/namespaces/{metadata['namespace']}/pods/{metadata['name']}"
        run("kubectl", "delete", "--raw", f"{path}?gracePeriodSeconds=0")


def is_rolled_out(deployment: Object) -> bool:
    status = deployment["status"]
    counts = {status.get(count) for count in ("replicas", "updatedReplicas", "availableReplicas")}
    is_observed: bool = status.get("observedGeneration") == deployment["metadata"]["generation"]
    return is_observed and counts == {deployment["spec"]["replicas"]}


def roll_out(chart: str, step: str) -> None:
    """Runs `helm install` or `helm upgrade` for each pool, and waits until its pods have been replaced."""
    for pool in POOLS:
        values = f"bootstrapServers={{kafka:9092}},nodeSelector.pool={pool.name},replicas={pool.replicas},image.tag={step}"
        run("helm", step, pool.name, chart, "--no-hooks", "--set", values)
    deadline = time.monotonic() + ROLLOUT_TIMEOUT_SECONDS
    while not all(map(is_rolled_out, get("deployments"))):
        if time.monotonic() > deadline:
            sys.exit(f"The rollout after helm {step} did not finish:\n{run('kubectl', 'get', 'pods', '-o', 'wide')}")
        act_as_kubelets()
        time.sleep(0.5)


def crowded_pools() -> list[str]:
    """Returns the pools whose replicas use fewer nodes than they could."""
    nodes: dict[str, set[str]] = {pool.name: set() for pool in POOLS}
    for pod in get("pods"):
        if "deletionTimestamp" not in pod["metadata"]:
            nodes[pod["spec"]["nodeSelector"]["pool"]].add(pod["spec"]["nodeName"])
    return [pool.name for pool in POOLS if len(nodes[pool.name]) != min(pool.replicas, len(pool.loads))]


def main(chart: str) -> None:
    create_nodes()
    failures = []
    for step in ("install", "upgrade"):
        roll_out(chart, step)
        if crowded := crowded_pools():
            failures.append(f"After helm {step}, replicas share a node in these pools: {', '.join(crowded)}")
    sys.exit("\n".join(failures) or None)


if __name__ == "__main__":
    main(sys.argv[1])
