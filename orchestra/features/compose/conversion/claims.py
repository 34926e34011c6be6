"""Creates the PersistentVolumeClaims of a Compose project.

A claim holds a named volume, an anonymous volume, or a data folder of a project that is applied from another
machine. It has an *identity*, such as `volume:db_data`, by which later conversions find it whatever its name.
"""

from collections.abc import Mapping
from typing import Final

from orchestra.features.compose.conversion.context import Context
from orchestra.features.compose.conversion.data.sharing import SharedVolume
from orchestra.features.compose.conversion.data.volume_names import VOLUME_NAME, claim_name, has_own_name
from orchestra.features.compose.conversion.extension import EXTENSION, VolumeExtension, volume_extension
from orchestra.features.compose.conversion.labels import (
    DATA_LABEL,
    PERMANENT,
    VOLUME,
    NameAllocator,
    digest,
    dns_name,
)
from orchestra.features.compose.model import Volume
from orchestra.features.compose.project import KeyPath, Project
from orchestra.features.compose.project_files import FILES_LABEL
from orchestra.objects import kinds, names, volumes
from orchestra.objects.copying import copy_field
from orchestra.objects.kinds import ApiObject
from orchestra.objects.pods.start_order import NAMESPACE_LABEL
from orchestra.objects.problems.deleted_claims import undelete_command
from orchestra.objects.quantity import quantity_of_bytes
from orchestra.objects.volumes import INHERITED, LINK_PREFIX
from orchestra.objects.workloads.replica_claims import IDENTITY, LEFT_BY_DOWN
from orchestra.pb import storage

# On a claim: the Compose file has chosen its class, so that the class is among the fields that `apply` owns.
_HAS_CLASS: Final = "orchestra.dev/compose-class"
# The size of a claim for which the file gives none. It only has to be free on the node's disk when the volume
# is created, because such a claim has the annotation UNLIMITED_SIZE.
_NOMINAL_BYTES: Final = 256 << 20


class Claims:
    """The claims of one conversion. Each is added to the result when it is first asked for."""

    def __init__(self, context: Context) -> None:
        self._context = context
        self._names = NameAllocator()
        # By identity, the claims that earlier conversions of the project have created.
        self.stored: dict[str, storage.PersistentVolumeClaim] = {}
        # By name, the claims in the result.
        self.added: dict[str, storage.PersistentVolumeClaim] = {}
        # By the claim's name, Docker's name for the top-level volume that it holds.
        self._docker_names: dict[str, str] = {}
        for obj in context.target.existing or ():
            if not isinstance(obj, storage.PersistentVolumeClaim):
                continue
            identity = obj.metadata.annotations.get(IDENTITY, "")
            if identity and context.owns(obj):
                self.stored[identity] = obj
                self._names.reserve(identity, obj.metadata.name)
            else:
                self._names.reserve(f"other:{obj.metadata.name}", obj.metadata.name)
        # Explicit names come first, and then the keys that are valid names as they are.
        definitions = context.project.model.get("volumes", {})
        for key in definitions:
            if self._has_own_name(key):
                name = claim_name(definitions[key]["name"])
                self._names.reserve(f"name:{name}", name)
        for key in sorted(definitions, key=lambda key: (names.dns_1035_label(key) is not None, key)):
            if not self._has_own_name(key):
                self._names.allocate(f"volume:{key}", key)

    def _has_own_name(self, key: str) -> bool:
        return has_own_name(self._context.project, key)

    def for_volume(self, key: str) -> str:
        """Returns the name of the claim for a top-level volume."""
        context = self._context
        volume = context.project.model["volumes"][key]
        path = ("volumes", key)
        extension = volume_extension(context, volume, path)
        name = self._name_of_volume(key)
        docker_name = volume.get("name", key)
        if self._docker_names.setdefault(name, docker_name) != docker_name:
            context.error(
                path, f"would share the claim {name} with {self._docker_names[name]}: give it another `name`"
            )
        stored = context.existing(kinds.PERSISTENT_VOLUME_CLAIM, name)
        if stored is not None and not context.owns(stored):
            return name
        shared = SharedVolume(context, key, extension.namespace)
        original = None
        if stored is None:
            neighbour = shared.claim_in_namespace()
            if neighbour:
                return neighbour
            original = shared.original(has_own_name=self._has_own_name(key))
            if original is None and shared.is_required:
                return name
        elif self._has_own_name(key):
            shared.report_namesakes(stored)
        is_added = name in self.added
        identity = f"name:{name}" if self._has_own_name(key) else f"volume:{key}"
        if stored is not None:
            identity = stored.metadata.annotations.get(IDENTITY, identity)
        self._add(identity, name, path, extension, volume.get("labels", {}))
        claim = self.added[name]
        if identity.startswith("name:"):
            claim.metadata.annotations[VOLUME_NAME] = docker_name
        if volume.get("external"):
            claim.metadata.labels[DATA_LABEL] = PERMANENT
        if original is not None and not is_added:
            shared.bind(claim, original)
        elif stored is not None and stored.spec.volumeName.startswith(LINK_PREFIX):
            claim.spec.CopyFrom(stored.spec)
        elif stored is not None and INHERITED in stored.metadata.annotations:
            # `apply` has set these for the link, and would try to remove them.
            for field in ("volumeName", "storageClassName"):
                copy_field(field, claim.spec, stored.spec)
        return name

    def _name_of_volume(self, key: str) -> str:
        if not self._has_own_name(key):
            return self._names.allocate(f"volume:{key}", key)
        docker_name = self._context.project.model["volumes"][key]["name"]
        # The name PROJECT_OTHER keeps the volume that the project has created under the key OTHER.
        earlier_key = docker_name.removeprefix(f"{self._context.project.name}_")
        earlier = self.stored.get(f"volume:{earlier_key}") if earlier_key != docker_name else None
        return claim_name(docker_name) if earlier is None else earlier.metadata.name

    def ensure(
        self,
        identity: str,
        wanted_name: str,
        path: KeyPath,
        extension: VolumeExtension | None = None,
        labels: Mapping[str, str] | None = None,
    ) -> str:
        """Returns the name of the claim with this identity. A new one is named after `wanted_name`."""
        name = self._names.allocate(identity, wanted_name)
        self._add(identity, name, path, extension or VolumeExtension(), labels or {})
        return name

    def _add(
        self, identity: str, name: str, path: KeyPath, extension: VolumeExtension, labels: Mapping[str, str]
    ) -> None:
        if name in self.added:
            return
        context = self._context
        claim = storage.PersistentVolumeClaim(metadata=context.metadata(name))
        context.add_user_labels(claim.metadata, labels, (*path, "labels"))
        claim.metadata.labels[DATA_LABEL] = PERMANENT if identity.startswith("folder:") else VOLUME
        annotations = claim.metadata.annotations
        annotations[IDENTITY] = identity
        claim.spec.accessModes.append("ReadWriteOnce")
        size = extension.size or _NOMINAL_BYTES
        storage_class = extension.storage_class
        stored = context.existing(kinds.PERSISTENT_VOLUME_CLAIM, name)
        if identity.startswith("anonymous:") and (
            stored is None or LEFT_BY_DOWN in stored.metadata.annotations
        ):
            annotations[LEFT_BY_DOWN] = "true"
        if stored is not None:
            # A claim neither shrinks nor changes its class.
            size = max(size, volumes.storage_bytes(stored.spec.resources.requests))
            stored_class = volumes.storage_class_name_of(stored)
            if storage_class and storage_class != stored_class:
                context.warn(
                    (*path, EXTENSION, "class"),
                    f"is not applied: the claim {name} has the class {stored_class}",
                )
            storage_class = stored_class if storage_class or _HAS_CLASS in stored.metadata.annotations else ""
            if stored.metadata.HasField("deletionTimestamp"):
                context.error(
                    path,
                    f"the claim {name} is being deleted, which erases its data once its pods stop: to keep "
                    f"it, run {undelete_command(stored)}. Otherwise delete those pods, and try again",
                )
        claim.spec.resources.requests["storage"].string = str(quantity_of_bytes(size))
        if not extension.size:
            annotations[volumes.UNLIMITED_SIZE] = "true"
        if storage_class:
            claim.spec.storageClassName = storage_class
            annotations[_HAS_CLASS] = "true"
        self.added[name] = claim
        context.add(claim, path)

    def for_nfs(self, key: str) -> str:
        """Returns the name of the claim for a volume on an NFS server, and adds its PersistentVolume.

        These objects hold no data themselves. Their names have a hash, because they cannot be changed.
        """
        context = self._context
        definition: Volume = context.project.model["volumes"][key]
        path = ("volumes", key, "driver_opts")
        driver_options = definition["driver_opts"]
        options = [option for option in driver_options.get("o", "").replace(" ", "").split(",") if option]
        server, _, export = driver_options.get("device", "").rpartition(":")
        server = next((each.removeprefix("addr=") for each in options if each.startswith("addr=")), server)
        options = [option for option in options if not option.startswith("addr=")]
        if driver_options["type"] == "nfs4" and not any("vers=" in option for option in options):
            options.append("nfsvers=4")
        if not server or not export.startswith("/"):
            context.error(path, "an NFS volume needs `o: addr=SERVER` and `device: :/PATH`")
            return dns_name(key)
        name = f"{dns_name(key, 52)}-{digest(' '.join((context.project_label, server, export, *options)))}"
        size = str(quantity_of_bytes(_NOMINAL_BYTES))

        volume = storage.PersistentVolume()
        volume.metadata.name = f"{context.namespace}-{name}"
        volume.metadata.labels.update({**context.labels(), NAMESPACE_LABEL: context.namespace})
        volume.spec.capacity["storage"].string = size
        volume.spec.accessModes.append("ReadWriteMany")
        volume.spec.persistentVolumeReclaimPolicy = "Retain"
        volume.spec.persistentVolumeSource.nfs.server = server
        volume.spec.persistentVolumeSource.nfs.path = export
        volume.spec.mountOptions.extend(options)
        volume.spec.claimRef.namespace = context.namespace
        volume.spec.claimRef.name = name
        context.add(volume, path)

        claim = storage.PersistentVolumeClaim(metadata=context.metadata(name))
        context.add_user_labels(claim.metadata, definition.get("labels", {}), ("volumes", key, "labels"))
        claim.spec.accessModes.append("ReadWriteMany")
        claim.spec.storageClassName = ""
        claim.spec.volumeName = volume.metadata.name
        claim.spec.resources.requests["storage"].string = size
        context.add(claim, path)
        return name


def is_deletable_volume(claim: ApiObject, project: Project | None) -> bool:
    """Whether `down --volumes` may delete a stored claim. `project` is None if the files are not at hand."""
    if claim.metadata.labels.get(DATA_LABEL) != VOLUME:
        return False
    identity = claim.metadata.annotations.get(IDENTITY, "")
    if project is None or identity.startswith("anonymous:") or FILES_LABEL in claim.metadata.labels:
        return True
    matches = []
    for key, volume in project.model.get("volumes", {}).items():
        docker_name = volume.get("name", f"{project.name}_{key}")
        default_key = docker_name.removeprefix(f"{project.name}_")
        has_default_name = default_key != docker_name and identity == f"volume:{default_key}"
        if has_default_name or identity == f"name:{claim_name(docker_name)}":
            matches.append(volume)
        elif volume.get("external") and claim.metadata.name == claim_name(docker_name):
            return False
    return bool(matches) and not any(volume.get("external") for volume in matches)
