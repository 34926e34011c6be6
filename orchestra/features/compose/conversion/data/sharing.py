"""Gives a volume the files that another project has under the same name, as Docker does.

Within a namespace, both projects use one claim. Across namespaces, the later project's claim is bound to a
link (see `orchestra.objects.volumes.links`). Namespaces also keep users and stages apart. So a link is made
unasked only between projects that are in the namespaces of their own names, where no user has a role.
"""

from collections.abc import Sequence
from typing import Final

from orchestra.features.compose.conversion.context import Context
from orchestra.features.compose.conversion.data.volume_names import claim_name, has_volume_name
from orchestra.features.compose.conversion.extension import EXTENSION
from orchestra.features.compose.conversion.labels import digest, namespace_of
from orchestra.features.compose.conversion.target import ForeignClaim
from orchestra.features.compose.project import KeyPath
from orchestra.objects import kinds, volumes
from orchestra.objects.pods.start_order import NAMESPACE_LABEL, PROJECT_LABEL
from orchestra.objects.volumes import links
from orchestra.objects.volumes.copies import read_copies
from orchestra.pb import storage

_ONE_NAMESPACE: Final = "To share it, put both projects into one namespace with -n"


class SharedVolume:
    """One top-level volume, and the claims of other projects that have its name."""

    def __init__(self, context: Context, key: str, namespace: str) -> None:
        """`namespace` is the volume's `x-orchestra.namespace`."""
        self._context = context
        self._path: KeyPath = ("volumes", key)
        self._namespace = namespace
        volume = context.project.model["volumes"][key]
        self._name = volume.get("name", key)
        is_external = volume.get("external", False) and self._name not in context.target.imported_volumes
        # Whether the volume cannot start empty.
        self.is_required = is_external or bool(namespace)
        self._foreign = [
            each
            for each in context.target.foreign_claims or ()
            if has_volume_name(each.claim, self._name) and namespace in ("", each.claim.metadata.namespace)
        ]

    def claim_in_namespace(self) -> str:
        """Returns the name of another project's claim for the volume in this namespace, or ""."""
        context = self._context
        claims = (
            obj for obj in context.target.existing or () if isinstance(obj, storage.PersistentVolumeClaim)
        )
        others = (each for each in claims if not context.owns(each) and has_volume_name(each, self._name))
        return min((each.metadata.name for each in others), default="")

    def original(self, *, has_own_name: bool) -> ForeignClaim | None:
        """Returns the claim whose files a new claim gets, or else reports what is amiss."""
        context = self._context
        trusted = [each for each in self._foreign if self._is_trusted(each)]
        if len({_data_of(each) for each in trusted}) == 1:
            obstacle = _obstacle(trusted[0])
            if obstacle:
                context.error(
                    self._path, f"{_holders(trusted[:1])} has the volume {self._name}, but {obstacle}"
                )
            return None if obstacle else trusted[0]
        if self._foreign and has_own_name:
            namespace = (trusted or self._foreign)[0].claim.metadata.namespace
            self._report(
                f"{_holders(self._foreign)} has a volume {self._name} too. To share its files, also with all "
                f"who may use either namespace, add `{EXTENSION}: {{namespace: {namespace}}}`"
            )
        elif context.target.existing is None:
            if self.is_required:
                context.info(
                    self._path,
                    f"needs the PersistentVolumeClaim {claim_name(self._name)} in the namespace "
                    f"{context.namespace}",
                )
        elif context.target.foreign_claims is None and (has_own_name or self.is_required):
            self._report(
                f"the namespace {context.namespace} has no volume {self._name}, and only "
                "`orchestra compose` with an administrator's permissions looks for it in other namespaces"
            )
        elif self._namespace:
            self._report(f"no project in the namespace {self._namespace} has a volume {self._name}")
        elif self.is_required:
            self._report(
                f"no project has a volume {self._name}: start the project that creates it, or remove "
                "`external`. If Docker has it, `orchestra compose migrate` copies it"
            )
        return None

    def report_namesakes(self, own: storage.PersistentVolumeClaim) -> None:
        """Warns if another project has other files under the volume's name, as earlier releases allowed."""
        volume = self._context.existing(kinds.PERSISTENT_VOLUME, own.spec.volumeName)
        data = _data_of(ForeignClaim(own, volume))
        others = [each for each in self._foreign if self._is_trusted(each) and _data_of(each) != data]
        if others:
            self._context.warn(
                self._path,
                f"{_holders(others)} has other files in its volume {self._name}. To use those, delete this "
                f"project's: `orchestra compose down`, and `orchestra delete pvc {own.metadata.name} -n "
                f"{self._context.namespace}`",
            )

    def _is_trusted(self, other: ForeignClaim) -> bool:
        context = self._context
        metadata = other.claim.metadata
        is_at_home = context.namespace == namespace_of(context.project.name)
        is_other_at_home = metadata.namespace == namespace_of(metadata.labels.get(PROJECT_LABEL, ""))
        return bool(self._namespace) or (is_at_home and is_other_at_home and not other.crosses_users)

    def _report(self, message: str) -> None:
        if self.is_required:
            self._context.error(self._path, message)
        else:
            self._context.warn(self._path, f"starts empty: {message}")

    def bind(self, claim: storage.PersistentVolumeClaim, original: ForeignClaim) -> None:
        """Makes a new claim use the files of `original`, and adds its link to the result."""
        context = self._context
        assert original.volume is not None
        link = links.new_link(original.volume)
        name = claim.metadata.name
        # The link of a deleted claim may still exist, and so may one that an interrupted command has left.
        unused = (each for each in _links_for(context, name) if not each.spec.claimRef.uid)
        left = [
            each.metadata.name for each in unused if volumes.link_source(each) == volumes.link_source(link)
        ]
        link.metadata.name = min(
            left, default=volumes.LINK_PREFIX + digest(f"{context.target.salt} {name}", 20)
        )
        link.metadata.labels[NAMESPACE_LABEL] = context.namespace
        link.spec.claimRef.namespace = context.namespace
        link.spec.claimRef.name = name
        context.add(link, self._path)
        claim.spec.storageClassName = ""
        claim.spec.volumeName = link.metadata.name
        claim.spec.resources.requests["storage"].CopyFrom(link.spec.capacity["storage"])
        context.info(self._path, f"shares its files with {_holders([original])}")


def linked_node(context: Context, claim: str) -> str:
    """Returns the node with the files of a stored or new claim that is bound to a link, or ""."""
    return next(map(links.node_of, _links_for(context, claim)), "")


def _links_for(context: Context, claim: str) -> list[storage.PersistentVolume]:
    objects = (*(obj for obj, _ in context.objects.values()), *(context.target.existing or ()))
    return [
        obj
        for obj in objects
        if isinstance(obj, storage.PersistentVolume)
        and volumes.link_source(obj)
        and (obj.spec.claimRef.namespace, obj.spec.claimRef.name) == (context.namespace, claim)
    ]


def _data_of(foreign: ForeignClaim) -> str:
    """Returns a text that is equal for claims with the same files."""
    metadata = foreign.claim.metadata
    if foreign.volume is None:
        return f"{metadata.namespace}/{metadata.name}"
    return links.source_name(foreign.volume)


def _holders(foreign: Sequence[ForeignClaim]) -> str:
    metadata = foreign[0].claim.metadata
    project = metadata.labels.get(PROJECT_LABEL, "")
    where = "" if metadata.namespace == namespace_of(project) else f" in the namespace {metadata.namespace}"
    others = f" (and {len(foreign) - 1} more)" if len(foreign) > 1 else ""
    return f"the project {project}{where}{others}"


def _obstacle(foreign: ForeignClaim) -> str:
    """Returns why no link can be made to a claim's files, or ""."""
    volume = foreign.volume
    if foreign.claim.metadata.HasField("deletionTimestamp"):
        return "it is being deleted: try again when it is gone"
    if volume is None or volumes.why_awaits_data(foreign.claim):
        return "it is not ready: start that project first"
    if not links.node_of(volume):
        return f"it is no folder on a node. {_ONE_NAMESPACE}"
    copies = read_copies(volume)
    if volumes.is_mirrored(volume) or copies.replica is not None:
        return f"it can fail over to another node. {_ONE_NAMESPACE}"
    if volumes.why_held(volume) or copies.task is not None:
        return "it is being copied: try again later"
    return ""
