"""The objects that fill a cluster: Deployments of mixed sizes in many namespaces, and Services for half of them.

The mix follows Kubernetes' own load test, with fewer of the smallest Deployments.
"""

import itertools
import random
from dataclasses import dataclass
from typing import Any

Manifest = dict[str, Any]

PODS_PER_NODE = 30
_NODES_PER_NAMESPACE = 100
# Large Deployments have up to a tenth of the pods, and with the medium ones up to half. The rest are in small ones.
_LARGE = 3000
_MEDIUM = 250
_SMALL = (30, 5, 30, 30, 25, 30, 30, 30)


@dataclass(frozen=True, slots=True)
class Application:
    """A Deployment, with or without a Service."""

    namespace: str
    name: str
    replicas: int
    has_service: bool

    def deployment(self) -> Manifest:
        """The manifest of its Deployment."""
        labels = {"app": self.name}
        spec = {"replicas": self.replicas, "selector": {"matchLabels": labels}, "template": pod(labels)}
        return {"metadata": {"name": self.name, "labels": labels}, "spec": spec}

    def service(self) -> Manifest:
        """The manifest of its Service."""
        spec = {"selector": {"app": self.name}, "ports": [{"port": 80, "targetPort": "http"}]}
        return {"metadata": {"name": self.name}, "spec": spec}


def pod(labels: dict[str, str]) -> Manifest:
    """A pod without a name, or a template."""
    container = {
        "name": "server",
        "image": "registry.example/server:1.0",
        "ports": [{"name": "http", "containerPort": 8080}],
        "env": [{"name": "LOG_LEVEL", "value": "info"}],
        "resources": {"requests": {"cpu": "100m", "memory": "128Mi"}},
    }
    return {"metadata": {"labels": labels}, "spec": {"containers": [container]}}


def sizes(pods: int) -> list[int]:
    """Divides pods among Deployments."""
    found = [_LARGE] * (pods // 10 // _LARGE)
    found += [_MEDIUM] * ((pods // 2 - sum(found)) // _MEDIUM)
    left = pods - sum(found)
    small = itertools.cycle(_SMALL)
    while left:
        found.append(min(next(small), left))
        left -= found[-1]
    return found


def applications(nodes: int) -> list[Application]:
    """What a cluster of this many nodes runs, in the order of creation. It is the same in every run."""
    replicas = sizes(nodes * PODS_PER_NODE)
    # Every second one in the order of sizes has a Service, so that half of the pods have one too.
    kinds = [(count, number % 2 == 0) for number, count in enumerate(sorted(replicas, reverse=True))]
    random.Random(0).shuffle(kinds)
    namespaces = max(2, nodes // _NODES_PER_NAMESPACE)
    return [
        Application(f"load-{number % namespaces}", f"app-{number}", count, has_service)
        for number, (count, has_service) in enumerate(kinds)
    ]
