"""Random clusters and pods for the comparison with kube-scheduler, as manifests. A seed gives one history.

Names, labels and amounts come from very few values, so that rules meet each other and limits are reached exactly.
"""

import copy
import random
from collections.abc import Iterator
from typing import Any, NamedTuple

Manifest = dict[str, Any]

NAMESPACES = ("red", "green", "blue")
HOSTNAME, ZONE, RACK = "kubernetes.io/hostname", "topology.kubernetes.io/zone", "rack"
REQUIRED, PREFERRED = (f"{how}DuringSchedulingIgnoredDuringExecution" for how in ("required", "preferred"))
GPU = "example.com/gpu"

_NAME = "kubernetes.io/metadata.name"
_NODES = tuple(f"n{number}" for number in range(9))
_NODE_LABELS = {
    ZONE: ("a", "b", "c"),
    RACK: ("", "r1", "r2", "r3"),
    "disk": ("ssd", "hdd"),
    "cores": ("2", "8", "x"),
}
_POD_LABELS = {"app": ("web", "db", "cache"), "version": ("1", "2"), "tier": ("", "front")}
_NAMESPACE_LABELS = {"team": ("x", "y")}
_AMOUNTS = {
    "cpu": ("0", "250m", "0.5", "1", "1500m"),
    "memory": ("256Mi", "0.5Gi", "1Gi", "1G"),
    "ephemeral-storage": ("1Gi", "2Gi"),
    "hugepages-2Mi": ("2Mi", "4Mi"),
    GPU: ("0", "1", "2"),
}
_EFFECTS = ("NoSchedule", "NoSchedule", "NoExecute", "PreferNoSchedule")
_BOUND_PODS, _NEW_PODS, _CHANGES = 22, 30, 12


class Change(NamedTuple):
    """One write. The verb is `create`, `patch`, `terminate` or `delete`; a patch sets `field` to `value`."""

    verb: str
    manifest: Manifest
    field: str = ""
    value: Any = None


class Stage(NamedTuple):
    """Changes of the cluster, of which no two concern one object, and the pods that are then to be placed."""

    changes: list[Change]
    pods: list[Manifest]


def manifest(kind: str, name: str, namespace: str = "", **fields: Any) -> Manifest:
    metadata = {"name": name, "namespace": namespace} if namespace else {"name": name}
    if "labels" in fields:
        metadata["labels"] = fields.pop("labels")
    return {"apiVersion": "v1", "kind": kind, "metadata": metadata, **fields}


def node(name: str, labels: dict[str, str], allocatable: dict[str, str], **spec: Any) -> Manifest:
    status = {"allocatable": allocatable, "conditions": [{"type": "Ready", "status": "True"}]}
    return manifest("Node", name, labels=labels, spec=spec, status=status)


def history(seed: int) -> Iterator[Stage]:
    """Yields a new cluster, then changes of it with the same pods to place, and at last its removal."""
    dice = _Dice(seed)
    nodes = [dice.node(name) for name in _NODES[: dice.randint(4, len(_NODES))]]
    bound = [dice.bound_pod(f"bound-{number}") for number in range(dice.randint(_CHANGES, _BOUND_PODS))]
    pods = [dice.pod(f"new-{number}", dice.choice((0.1, 0.2, 0.3))) for number in range(_NEW_PODS)]
    # A further replica meets its own rules.
    for pod, model in zip(pods[:4], bound, strict=False):
        pod.update(copy.deepcopy(model), metadata=model["metadata"] | {"name": pod["metadata"]["name"]})
        del pod["spec"]["nodeName"]
    # A policy of a spread matters only to a pod that some nodes exclude, and that no other rule holds back.
    for pod in pods[-12:] if dice.spreading else ():
        pod["spec"] = dice.containers() | dice.maybe(0.7, nodeSelector={"disk": dice.choice(("ssd", "hdd"))})
        pod["spec"]["topologySpreadConstraints"] = [dice.spread(dice.choice((HOSTNAME, ZONE, RACK)))]
    yield Stage([*dice.namespace_changes(), *(Change("create", each) for each in (*nodes, *bound))], pods)

    changes = [*dice.namespace_changes(), *map(dice.node_change, dice.sample(nodes, 3))]
    changes += map(dice.pod_change, dice.sample(bound, _CHANGES))
    # Some pods were bound to these nodes before they existed.
    added = [dice.node(name) for name in _NODES[len(nodes) :][:2]]
    added += [dice.bound_pod(f"later-{number}") for number in range(3)]
    yield Stage([*changes, *(Change("create", each) for each in added)], pods)

    gone = [change.manifest for change in changes if change.verb == "delete"]
    yield Stage([Change("delete", each) for each in (*nodes, *bound, *added) if each not in gone], [])


class _Dice(random.Random):
    def __init__(self, seed: int) -> None:
        super().__init__(seed)
        # In a third of the clusters resources mostly decide, in a third spreads do, and in the rest affinity.
        self.crowded, self.spreading = seed % 3 == 0, seed % 3 == 1
        self._taken_ports: set[tuple[str, int]] = set()

    def chance(self, share: float) -> bool:
        return self.random() < share

    def some(self, values, most: int = 2) -> list:
        return self.sample(list(values), self.randint(1, min(most, len(values))))

    def several(self, make) -> list:
        return [make() for _ in range(self.choice((1, 1, 1, 2, 2, 3)))]

    def maybe(self, share: float, **fields: Any) -> dict[str, Any]:
        """Each of the fields, with that probability."""
        return {name: value for name, value in fields.items() if self.chance(share)}

    def pick(self, choices: dict[str, tuple[str, ...]], share: float) -> dict[str, str]:
        return self.maybe(share, **{key: self.choice(values) for key, values in choices.items()})

    def namespace(self) -> str:
        return self.choices(NAMESPACES, (30 if self.spreading else 6, 2, 1))[0]

    def namespace_changes(self) -> Iterator[Change]:
        for name in NAMESPACES:
            yield Change(
                "patch", manifest("Namespace", name), "/metadata/labels", self.pick(_NAMESPACE_LABELS, 0.8)
            )

    def node(self, name: str) -> Manifest:
        labels = self.pick(_NODE_LABELS, 0.85) | self.maybe(0.95, **{HOSTNAME: name})
        size = self.choice((2, 3, 4)) if self.crowded else 16
        allocatable = {"cpu": str(size), "memory": f"{size}Gi", "pods": str(2 * size)}
        allocatable |= self.maybe(
            0.8, **{GPU: str(size), "ephemeral-storage": f"{size}Gi", "hugepages-2Mi": "6Mi"}
        )
        spec = self.maybe(0.35 if self.spreading else 0.2, taints=self.taints()) | self.maybe(
            0.08, unschedulable=True
        )
        return node(name, labels, allocatable, **spec)

    def taints(self) -> list[Manifest]:
        return [
            {"key": key, "effect": self.choice(_EFFECTS), **self.maybe(0.6, value=self.choice("uv"))}
            for key in self.some(("spot", "special"))
        ]

    def node_change(self, old: Manifest) -> Change:
        new = self.node(old["metadata"]["name"])
        return self.choice(
            (
                Change("delete", old),
                Change("patch", old, "/metadata/labels", new["metadata"]["labels"]),
                Change("patch", old, "/metadata/labels", new["metadata"]["labels"]),
                Change("patch", old, "/spec", self.maybe(0.7, taints=self.taints())),
                Change("patch", old, "/status/allocatable", new["status"]["allocatable"]),
            )
        )

    def pod_change(self, old: Manifest) -> Change:
        if self.crowded and self.chance(0.5):
            return Change("patch", old, "/status", self.resizing(old["spec"]))
        relabel = Change("patch", old, "/metadata/labels", self.pick(_POD_LABELS, 0.8))
        return self.choice(
            (Change("delete", old), Change("terminate", old), Change("terminate", old), relabel)
        )

    def resizing(self, spec: Manifest) -> Manifest:
        """The status of a pod whose containers have other resources than they ask for."""

        def of(container: Manifest) -> Manifest:
            actual, allocated = (
                {name: self.choice(_AMOUNTS[name]) for name in ("cpu", "memory")} for _ in "12"
            )
            allocated = self.choice((actual, allocated))
            return {
                "name": container["name"],
                "resources": {"requests": actual},
                "allocatedResources": allocated,
            }

        pending = {
            "type": "PodResizePending",
            "status": "True",
            "reason": self.choice(("Infeasible", "Deferred")),
        }
        return {
            "phase": "Running",
            "containerStatuses": [of(each) for each in spec["containers"]],
            "initContainerStatuses": [of(each) for each in spec.get("initContainers", ())],
            **self.maybe(0.6, conditions=[pending]),
        }

    def bound_pod(self, name: str) -> Manifest:
        pod = self.pod(name, 0.1)
        spec = pod["spec"]
        spec["nodeName"] = self.choice(_NODES)
        # No node runs two pods with one port. kube-scheduler would free the port with the first that goes.
        for container in (*spec["containers"], *spec.get("initContainers", ())):
            for port in container.get("ports", ()):
                if (taken := (spec["nodeName"], port["hostPort"])) in self._taken_ports:
                    del container["ports"]
                self._taken_ports.add(taken)
        return pod

    def pod(self, name: str, share: float) -> Manifest:
        """`share` is about the probability of each kind of rule."""
        affinity = self.maybe(share, nodeAffinity=self.node_affinity())
        affinity |= self.maybe(
            share * (0.2 if self.spreading else 1.5),
            podAffinity=self.pod_affinity(),
            podAntiAffinity=self.pod_affinity(),
        )
        spec = self.containers() | {"affinity": affinity}
        spec |= self.maybe(share, nodeSelector=self.pick(_NODE_LABELS, 0.25))
        spec |= self.maybe(0.3, tolerations=self.several(self.toleration))
        keys = self.some((HOSTNAME, ZONE, RACK), self.choice((1, 1, 2, 3)))
        spec |= self.maybe(
            share * (5 if self.spreading else 1.5),
            topologySpreadConstraints=[self.spread(key) for key in keys],
        )
        labels = self.pick(_POD_LABELS, 0.85)
        return manifest("Pod", name, self.namespace(), labels=labels, spec=spec)

    def containers(self) -> Manifest:
        ports = [80, 81, 82]
        self.shuffle(ports)
        spec = {"containers": [self.container(f"c{number}", ports) for number in range(self.randint(1, 2))]}
        if self.chance(0.4):
            spec["initContainers"] = [
                self.container(f"i{number}", ports) | self.maybe(0.5, restartPolicy="Always")
                for number in range(self.randint(1, 3))
            ]
        spec |= self.maybe(0.2, overhead={"cpu": "500m", "memory": "512Mi"})
        if self.chance(0.2):
            # The resources of a pod must cover those of its containers.
            for container in (*spec["containers"], *spec.get("initContainers", ())):
                container["resources"] = self.maybe(0.3, requests={"cpu": "100m"})
            amounts = {"cpu": self.choice(("1", "2"))} | self.maybe(0.5, memory=self.choice(("1Gi", "2Gi")))
            spec["resources"] = {self.choice(("requests", "limits")): amounts}
        return spec

    def container(self, name: str, free_ports: list[int]) -> Manifest:
        requests = self.pick({each: _AMOUNTS[each] for each in ("cpu", "memory")}, 0.5)
        # A limit without a request is the request too.
        limits = {key: value for key, value in self.pick(_AMOUNTS, 0.07).items() if key not in requests}
        if "hugepages-2Mi" in limits and "memory" not in limits:
            requests.setdefault("memory", "256Mi")
        container = {"name": name, "image": "pause:1", "resources": {"requests": requests, "limits": limits}}
        if free_ports and self.chance(0.3 if self.crowded else 0.08):
            port = {"containerPort": 80, "hostPort": free_ports.pop()}
            port |= self.maybe(0.4, hostIP=self.choice(("0.0.0.0", "127.0.0.1", "127.0.0.2", "::")))
            container["ports"] = [port | self.maybe(0.3, protocol=self.choice(("TCP", "UDP")))]
        return container

    def toleration(self) -> Manifest:
        key = self.choice(("spot", "spot", "special", "special", "node.kubernetes.io/unschedulable", ""))
        equal = self.maybe(0.7, operator="Equal", value=self.choice("uv"))
        how = equal if key and self.chance(0.5) else {"operator": "Exists"}
        return {"key": key, **how, **self.maybe(0.4, effect=self.choice(_EFFECTS))}

    def expression(self, labels: dict[str, tuple[str, ...]]) -> Manifest:
        key = self.choice(list(labels))
        operator = self.choice(("In", "In", "NotIn", "NotIn", "Exists", "DoesNotExist"))
        values = {"values": self.some(labels[key])} if operator.endswith("In") else {}
        return {"key": key, "operator": operator, **values}

    def node_term(self) -> Manifest:
        compared = {"key": "cores", "operator": self.choice(("Gt", "Lt")), "values": [self.choice("248")]}
        named = {
            "key": "metadata.name",
            "operator": self.choice(("In", "NotIn")),
            "values": [self.choice(_NODES)],
        }
        expressions = [
            compared if self.chance(0.2) else self.expression(_NODE_LABELS) for _ in self.some("12")
        ]
        return self.maybe(0.85, matchExpressions=expressions) | self.maybe(0.25, matchFields=[named])

    def node_affinity(self) -> Manifest:
        wish = {"weight": self.randint(1, 100), "preference": self.node_term()}
        required = {"nodeSelectorTerms": self.several(self.node_term)}
        return self.maybe(0.9, **{REQUIRED: required}) | self.maybe(0.3, **{PREFERRED: [wish]})

    def selector(self, labels: dict[str, tuple[str, ...]]) -> Manifest:
        """A selector that may be empty."""
        key = self.choice(list(labels))
        equal = self.maybe(0.5, matchLabels={key: self.choice(labels[key])})
        return equal | self.maybe(0.2 if equal else 0.7, matchExpressions=[self.expression(labels)])

    def pod_selection(self, *key_fields: str) -> Manifest:
        """No selector, or a selector with lists of label keys. No key may stand in two of these places."""
        if self.chance(0.05):
            return {}
        free = self.sample(["version", "tier", "unknown"], len(key_fields))
        keys = self.maybe(0.25, **{field: [key] for field, key in zip(key_fields, free, strict=True)})
        labels = {key: values for key, values in _POD_LABELS.items() if [key] not in keys.values()}
        # A skew needs a selector that counts many pods.
        wide = {"matchExpressions": [{"key": "app", "operator": "Exists"}]}
        return {
            "labelSelector": wide if self.spreading and self.chance(0.7) else self.selector(labels),
            **keys,
        }

    def pod_term(self) -> Manifest:
        term = {"topologyKey": self.choice((HOSTNAME, HOSTNAME, ZONE, RACK))}
        term |= self.pod_selection("matchLabelKeys", "mismatchLabelKeys")
        selector = self.selector(_NAMESPACE_LABELS if self.chance(0.8) else {_NAME: NAMESPACES})
        # kube-scheduler 1.34.3 also tries a new pod's namespaceSelector on an empty set of labels, so that one
        # with only NotIn or DoesNotExist selects all namespaces. Ours does what the API documents. This
        # requirement holds for every namespace, and keeps that defect out of the comparison.
        selector.get("matchExpressions", []).append({"key": _NAME, "operator": "Exists"})
        return term | self.maybe(0.3, namespaces=self.some(NAMESPACES), namespaceSelector=selector)

    def pod_affinity(self) -> Manifest:
        wish = {"weight": self.randint(1, 100), "podAffinityTerm": self.pod_term()}
        required = [self.pod_term() for _ in range(self.choice((1, 1, 1, 2)))]
        return self.maybe(0.9, **{REQUIRED: required}) | self.maybe(0.3, **{PREFERRED: [wish]})

    def spread(self, key: str) -> Manifest:
        constraint = {"topologyKey": key, "maxSkew": self.choice((1, 1, 1, 2, 3))}
        constraint |= self.pod_selection("matchLabelKeys")
        policies = {
            name: self.choice(("Honor", "Ignore")) for name in ("nodeAffinityPolicy", "nodeTaintsPolicy")
        }
        constraint |= self.maybe(0.85, **policies)
        if self.chance(0.15):
            return constraint | {"whenUnsatisfiable": "ScheduleAnyway"}
        return (
            constraint
            | {"whenUnsatisfiable": "DoNotSchedule"}
            | self.maybe(0.25, minDomains=self.randint(1, 5))
        )
