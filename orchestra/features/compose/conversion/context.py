"""The state that all steps of converting one Compose project share: its inputs, and the results so far.

A `KeyPath`, such as ("services", "web", "ports"), names the key that a note or an object comes from.
"""

from collections.abc import Mapping
from functools import cached_property
from typing import Final, cast

from orchestra.features.compose.conversion.labels import (
    NameAllocator,
    containers_of,
    label_value,
    namespace_of,
)
from orchestra.features.compose.conversion.result import Level, Note
from orchestra.features.compose.conversion.target import Target
from orchestra.features.compose.project import KeyPath, Project
from orchestra.objects import names
from orchestra.objects.generic.templates import template_of
from orchestra.objects.kinds import ApiObject, Kind, ObjectT, kind_of
from orchestra.objects.own_names.usages import is_own_key
from orchestra.objects.pods.start_order import PROJECT_LABEL, SERVICE_LABEL
from orchestra.objects.volumes import backups
from orchestra.pb import core, meta, networking

# The limit for the name of a StatefulSet, whose controller appends a hash to it in a label's value.
_SERVICE_NAME_MAX: Final = 52
# Controllers select their pods by these labels, so a user's labels may not replace them.
CONTROLLER_LABELS: Final = ("pod-template-hash", "controller-revision-hash", "controller-uid", "job-name")
_RESERVED_PREFIXES: Final = ("orchestra.dev/compose-", "orchestra.dev/config-hash", "batch.kubernetes.io/")
# The labels or annotations that have a command for backups.
DUMP_KEYS: Final = (backups.COMMAND, "k8up.io/backupcommand")


class Context:
    """One conversion in progress."""

    def __init__(self, project: Project, target: Target) -> None:
        self.project = project
        self.target = target
        self.services = project.model["services"]
        self.namespace = target.namespace or namespace_of(project.name)
        self.project_label = label_value(project.name)
        # A dictionary without values, which drops repeated notes and keeps the order.
        self.notes: dict[Note, None] = {}
        # By kind, namespace and name: each object, and the key that it comes from.
        self.objects: dict[tuple[str, str, str], tuple[ApiObject, KeyPath]] = {}
        # As in `Conversion`.
        self.local_folders: dict[str, str] = {}
        self.leaves_data = False
        # The names of Services, workloads and containers.
        self.service_names = NameAllocator(_SERVICE_NAME_MAX)
        for name in self.services:
            # A valid name stays, even if another service's name becomes the same when it is made valid.
            if len(name) <= _SERVICE_NAME_MAX and names.dns_1035_label(name) is None:
                self.service_names.reserve(name, name)
        self._existing = {object_key(obj): obj for obj in target.existing or ()}

    def info(self, path: KeyPath, message: str) -> None:
        self._note(Level.INFO, path, message)

    def warn(self, path: KeyPath, message: str) -> None:
        self._note(Level.WARNING, path, message)

    def error(self, path: KeyPath, message: str) -> None:
        self._note(Level.ERROR, path, message)

    def _note(self, level: Level, path: KeyPath, message: str) -> None:
        self.notes[Note(level, self.project.problem(path, message))] = None

    def existing(self, kind: Kind[ObjectT], name: str) -> ObjectT | None:
        """Returns a stored object of the namespace or of the cluster, even if another project has it."""
        key = (kind.kind, self.namespace if kind.namespaced else "", name)
        return cast("ObjectT | None", self._existing.get(key))

    def own_existing(self) -> list[ApiObject]:
        """Returns the stored objects of this project."""
        return [obj for obj in self._existing.values() if self.owns(obj)]

    def owns(self, obj: ApiObject) -> bool:
        return obj.metadata.labels.get(PROJECT_LABEL) == self.project_label

    def deployed_container(self, service: str) -> tuple[core.Container, str] | None:
        """Returns a service's container in its stored workload, and the name that the file gave its image."""
        deployed = self._deployed_containers.get(service)
        return None if deployed is None else deployed[1:]

    def deployed_workload(self, service: str) -> ApiObject | None:
        deployed = self._deployed_containers.get(service)
        return None if deployed is None else deployed[0]

    def deployed_volume(self, service: str, target: str) -> core.VolumeSource | None:
        """Returns what a service's stored container mounts at a path."""
        if service not in self._deployed_containers:
            return None
        workload, container, _ = self._deployed_containers[service]
        mounted = {mount.name for mount in container.volumeMounts if mount.mountPath == target}
        volumes = (template_of(workload) or core.PodTemplateSpec()).spec.volumes
        return next((each.volumeSource for each in volumes if each.name in mounted), None)

    def is_deployed_with_copy(self, service: str, target: str) -> bool:
        source = self.deployed_volume(service, target)
        return source is not None and (source.HasField("secret") or source.HasField("configMap"))

    @cached_property
    def _deployed_containers(self) -> dict[str, tuple[ApiObject, core.Container, str]]:
        found: dict[str, tuple[ApiObject, core.Container, str]] = {}
        # During an update there may be two workloads. The newer one takes precedence.
        newest_first = sorted(self.own_existing(), key=lambda obj: -obj.metadata.creationTimestamp.seconds)
        for workload in newest_first:
            template = template_of(workload) or core.PodTemplateSpec()
            origins = containers_of(template)
            for container in (*template.spec.containers, *template.spec.initContainers):
                origin = origins.get(container.name)
                if origin is not None:
                    found.setdefault(origin.service, (workload, container, origin.image))
        return found

    def labels(self, service_label: str = "") -> dict[str, str]:
        """Returns the labels of the project's objects, or of those of one service."""
        labels = {PROJECT_LABEL: self.project_label}
        if service_label:
            labels[SERVICE_LABEL] = service_label
        return labels

    def metadata(self, name: str, service_label: str = "") -> meta.ObjectMeta:
        """Returns the metadata for a new object in the project's namespace."""
        return meta.ObjectMeta(name=name, namespace=self.namespace, labels=self.labels(service_label))

    def add(self, obj: ApiObject, path: KeyPath) -> None:
        """Adds an object to the result, unless one of that name is there already."""
        self.objects.setdefault(object_key(obj), (obj, path))

    def add_user_labels(self, metadata: meta.ObjectMeta, labels: Mapping[str, str], path: KeyPath) -> None:
        """Adds Compose labels. One whose value Kubernetes forbids in a label becomes an annotation."""
        for key, value in labels.items():
            if self.accepts_key(key, path):
                section = metadata.labels if names.label_value(value) is None else metadata.annotations
                section[key] = value

    def accepts_key(self, key: str, path: KeyPath) -> bool:
        """Whether a user's label or annotation may have this key. If not, it warns."""
        if key in CONTROLLER_LABELS or key.startswith(_RESERVED_PREFIXES):
            self.warn((*path, key), "is left out, because the cluster sets it")
            return False
        if names.qualified_name(key) is not None:
            self.warn(
                (*path, key),
                "is left out: Kubernetes allows only keys of up to 63 letters, digits, '-', '_' and '.'",
            )
            return False
        if not self.is_public(path, key):
            if key not in DUMP_KEYS:
                self.warn((*path, key), "is left out, because viewers would see the value of its variable")
            return False
        return True

    def is_public(self, path: KeyPath, key: str) -> bool:
        """Whether one of the labels or annotations at `path` may be in an object that viewers can read.

        With a variable, it has to be a setting of Orchestra, or a label on which a NetworkPolicy depends.
        """
        if not self.project.is_substituted(*path, key):
            return True
        return key not in DUMP_KEYS and (is_own_key(key) or key in self._keys_of_policies)

    @cached_property
    def _keys_of_policies(self) -> set[str]:
        keys: set[str] = set()
        for policy in self._existing.values():
            if isinstance(policy, networking.NetworkPolicy):
                # `from` is a keyword in Python.
                peers = [peer for rule in policy.spec.ingress for peer in getattr(rule, "from")]
                peers += [peer for rule in policy.spec.egress for peer in rule.to]
                for selector in (policy.spec.podSelector, *(peer.podSelector for peer in peers)):
                    keys.update(selector.matchLabels, (each.key for each in selector.matchExpressions))
        return keys


def object_key(obj: ApiObject) -> tuple[str, str, str]:
    """Returns an object's kind, namespace and name."""
    return kind_of(obj).kind, obj.metadata.namespace, obj.metadata.name
