"""Converts the `volumes` and `volumes_from` of Compose services, and the VOLUMEs of their images."""

import posixpath
from collections.abc import Sequence
from typing import Final, NamedTuple

from orchestra.features.compose.conversion.binds import (
    BindMount,
    Binds,
    ClaimPath,
    Copy,
    HostPath,
    is_on_every_machine,
)
from orchestra.features.compose.conversion.claims import Claims
from orchestra.features.compose.conversion.container.secrets_and_configs import mount_secrets_and_configs
from orchestra.features.compose.conversion.context import Context
from orchestra.features.compose.conversion.docker_api.socket_mounts import (
    DEFAULT_PATH,
    mount_socket,
    socket_target,
)
from orchestra.features.compose.conversion.extension import EXTENSION, copy_setting, volume_extension
from orchestra.features.compose.conversion.files import mount_content
from orchestra.features.compose.conversion.groups import Group, Member, Restart, referenced_service
from orchestra.features.compose.conversion.locations import Locations
from orchestra.features.compose.conversion.options import add_tmpfs
from orchestra.features.compose.conversion.unapplied import refuse
from orchestra.features.compose.model import Mount
from orchestra.features.compose.project import KeyPath
from orchestra.objects.volumes.backups import EXCLUDE, entries_of, pattern_below, settings_of
from orchestra.objects.volumes.host_paths import normalized
from orchestra.objects.workloads import jobs
from orchestra.objects.workloads.replica_claims import (
    FROM_IMAGE,
    AnonymousVolume,
    anonymous_volume_of,
    default_claim_name,
)
from orchestra.pb import batch, core, meta

# Like containerd, a node ignores an image's VOLUMEs in these folders.
_KERNEL_FOLDERS: Final = ("/proc/", "/sys/", "/dev/")


class _Entry(NamedTuple):
    """A mount of a container."""

    mount: Mount
    # The service that declares it, which differs from the container's own with `volumes_from`.
    owner: Member
    path: KeyPath
    is_from_image: bool = False


def add_mounts(context: Context, groups: Sequence[Group], claims: Claims, locations: Locations) -> None:
    """Adds the volumes and mounts of all pods, and pins the pods that need a particular machine."""
    _Mounts(context, groups, claims, locations).add_all()


class _Mounts:
    def __init__(
        self, context: Context, groups: Sequence[Group], claims: Claims, locations: Locations
    ) -> None:
        self._context = context
        self._claims = claims
        self._locations = locations
        self._members = {member.name: member for group in groups for member in group.members}
        self._groups = {member.name: group for group in groups for member in group.members}
        # By service, and then by the path in the container.
        self._entries: dict[str, dict[str, _Entry]] = {}
        # By service and the path in the container, the entries that are paths of the host.
        self._bind_mounts: dict[tuple[str, str], BindMount] = {}
        # Likewise, the path in the container at which an entry puts Docker's socket.
        self._sockets: dict[tuple[str, str], str] = {}
        for name in self._members:
            for target, entry in self._entries_of(name).items():
                bind = self._as_bind_mount(self._members[name], target, entry)
                if bind is None:
                    continue
                if socket := socket_target(bind.source, target):
                    self._sockets[name, target] = socket
                else:
                    self._bind_mounts[name, target] = bind
        self._binds = Binds(context, claims, locations, list(self._bind_mounts.values()))

    def add_all(self) -> None:
        for name, member in self._members.items():
            group = self._groups[name]
            for target, entry in self._entries[name].items():
                self._add(group, member, target, entry)
            if member.service.get("use_api_socket"):
                path = member.path("use_api_socket")
                mount_socket(self._context, group, member, DEFAULT_PATH, path, read_only=False)
            self._pin_to_machine(group, member)
            mount_secrets_and_configs(self._context, self._locations, group, member)

    def _entries_of(self, name: str) -> dict[str, _Entry]:
        if name in self._entries:
            return self._entries[name]
        member = self._members[name]
        entries = self._entries[name] = {}
        for index, text in enumerate(member.service.get("volumes_from", ())):
            reference = text.removesuffix(":ro").removesuffix(":rw")
            other = referenced_service(
                self._context, reference if ":" in reference else f"service:{reference}"
            )
            if other is None:
                self._context.error(
                    member.path("volumes_from", index),
                    f"{reference} is not in this project: use a named volume",
                )
                continue
            for target, entry in list(self._entries_of(other).items()):
                if entry.mount["type"] != "tmpfs":
                    mount = entry.mount.copy()
                    mount["read_only"] = mount.get("read_only", False) or text.endswith(":ro")
                    entries[target] = entry._replace(mount=mount)
        for index, mount in enumerate(member.service.get("volumes", ())):
            target = normalized(mount.get("target", ""))
            if target == "/":
                self._context.error(
                    member.path("volumes", index), "needs a path in the container other than /"
                )
            elif target[2:3] == ":":
                problem = "is read as a path of Windows, as Docker does: give the volume a longer name"
                self._context.error(member.path("volumes", index), problem)
            else:
                entries[target] = _Entry(mount, member, member.path("volumes", index))
        covered = {*entries, *(tmpfs["target"] for tmpfs in member.options.get("tmpfs", ()))}
        for target in self._image_volumes(member, covered):
            entries[target] = _Entry({"type": "volume"}, member, member.path("image"), is_from_image=True)
        return entries

    def _image_volumes(self, member: Member, covered: set[str]) -> list[str]:
        """Returns the image's VOLUMEs at which nothing else is mounted."""
        facts = self._context.target.images.get(member.container.image)
        if facts is None:
            claims = (
                each for each in self._claims.stored.values() if FROM_IMAGE in each.metadata.annotations
            )
            volumes = filter(None, map(anonymous_volume_of, claims))
            targets = {each.target for each in volumes if each.service == member.name}
        else:
            targets = set(map(normalized, facts.volumes))
        return sorted(each for each in targets - covered - {"/"} if not each.startswith(_KERNEL_FOLDERS))

    def _as_bind_mount(self, member: Member, target: str, entry: _Entry) -> BindMount | None:
        """Returns an entry as a bind mount, if it is one or is a volume that stands for a folder."""
        mount = entry.mount
        group = self._groups[member.name]
        read_only = mount.get("read_only", False)
        if mount["type"] == "bind":
            creates_source = "bind" in mount and mount["bind"].get("create_host_path", True)
            copy = copy_setting(self._context, mount, entry.path)
            source = mount.get("source", "")
            return BindMount(group, member, source, target, read_only, creates_source, copy, entry.path)
        options = self._driver_options(mount)
        if {"bind", "rbind"} & set(options.get("o", "").split(",")) and "device" in options:
            return BindMount(
                group,
                member,
                options["device"],
                target,
                read_only,
                creates_source=False,
                copy=False,
                path=entry.path,
                is_volume=True,
            )
        return None

    def _driver_options(self, mount: Mount) -> dict[str, str]:
        if mount["type"] != "volume" or "source" not in mount:
            return {}
        return self._context.project.model["volumes"][mount["source"]].get("driver_opts", {})

    def _add(self, group: Group, member: Member, target: str, entry: _Entry) -> None:
        context = self._context
        mount = entry.mount
        if socket := self._sockets.get((member.name, target)):
            mount_socket(context, group, member, socket, entry.path, read_only=mount.get("read_only", False))
            if socket != target:
                context.warn(entry.path, "gives only Docker's socket: mount other files by their own paths")
        elif (member.name, target) in self._bind_mounts:
            self._add_bind(self._bind_mounts[member.name, target], entry)
        elif mount["type"] == "volume" and "source" in mount:
            self._add_named(group, member, target, entry)
        elif mount["type"] == "volume":
            self._add_anonymous(group, member, target, entry)
        elif mount["type"] == "tmpfs":
            tmpfs = mount.get("tmpfs", {})
            options = [
                f"size={tmpfs['size']}" if "size" in tmpfs else "",
                f"mode={tmpfs['mode']:o}" if "mode" in tmpfs else "",
                "ro" if mount.get("read_only") else "",
            ]
            add_tmpfs(context, member, target, ",".join(options), entry.path)
        elif mount["type"] == "image":
            source = core.VolumeSource()
            source.image.reference = mount.get("source", "")
            source.image.pullPolicy = "IfNotPresent"
            sub_path = mount.get("image", {}).get("subpath", "")
            _mount(group, member, f"image {source.image.reference}", source, target, entry, sub_path)
        else:
            context.error(entry.path, f"a mount of the type {mount['type']} is not available on Linux nodes")

    def _add_bind(self, bind: BindMount, entry: _Entry) -> None:
        group = bind.group
        member = bind.member
        decision = self._binds.decide(bind)
        if isinstance(decision, ClaimPath):
            self._mount_claim(group, member, bind.target, entry, decision.claim, decision.sub_path)
        elif isinstance(decision, Copy):
            mount_content(
                self._context,
                group,
                member,
                decision.content,
                stem=decision.name,
                target=bind.target,
                is_secret=decision.is_secret,
                path=entry.path,
            )
        elif isinstance(decision, HostPath):
            source = core.VolumeSource()
            source.hostPath.path = decision.path
            if decision.path_type:
                source.hostPath.type = decision.path_type
            name = f"host {posixpath.basename(decision.path)}"
            volume_mount = _mount(group, member, name, source, bind.target, entry)
            self._set_bind_options(member, volume_mount, entry)
            if not bind.read_only and not is_on_every_machine(decision.path):
                group.is_stateful = True

    def _set_bind_options(self, member: Member, volume_mount: core.VolumeMount, entry: _Entry) -> None:
        options = entry.mount.get("bind", {})
        propagation = options.get("propagation", "").removeprefix("r")
        if propagation == "shared" and member.service.get("privileged"):
            volume_mount.mountPropagation = "Bidirectional"
        elif propagation in ("shared", "slave"):
            volume_mount.mountPropagation = "HostToContainer"
            if propagation == "shared":
                self._context.warn(
                    entry.path, "the container's own mounts reach the node only if it is privileged"
                )
        elif volume_mount.readOnly and options.get("recursive") != "writable":
            # As in Docker, the file systems that are mounted below the path are read-only too.
            volume_mount.recursiveReadOnly = (
                "Enabled" if options.get("recursive") == "readonly" else "IfPossible"
            )
        if options.get("recursive") == "disabled":
            why = "with `recursive: disabled`, the file systems below the path would still be included"
            refuse(self._context, entry.path, why)

    def _add_named(self, group: Group, member: Member, target: str, entry: _Entry) -> None:
        context = self._context
        key = entry.mount["source"]
        volume = context.project.model["volumes"][key]
        path = ("volumes", key)
        options = self._driver_options(entry.mount)
        file_system = options.get("type", "")
        if (
            volume.get("driver", "local") != "local"
            and not volume_extension(context, volume, path).storage_class
        ):
            advice = f"remove it, or choose a StorageClass with `{EXTENSION}: {{class: NAME}}`"
            context.error((*path, "driver"), f"Docker's volume plugins are not available: {advice}")
        elif file_system in ("nfs", "nfs4"):
            self._mount_claim(group, member, target, entry, self._claims.for_nfs(key), is_local=False)
        elif file_system == "tmpfs":
            add_tmpfs(context, member, target, f"exec,{options.get('o', '')}", (*path, "driver_opts"))
            mounts = [each.mount for entries in self._entries.values() for each in entries.values()]
            if sum(each["type"] == "volume" and each.get("source") == key for each in mounts) > 1:
                context.warn(
                    path, "is not shared: each mount is a tmpfs of its own. A volume on disk is shared"
                )
        elif file_system or "device" in options:
            advice = "mount it on a node, and use a bind mount of that path"
            context.error((*path, "driver_opts"), f"nodes mount only NFS for a volume: {advice}")
        else:
            if options:
                context.warn(
                    (*path, "driver_opts"), "is not applied: the volume is a folder on a node's disk"
                )
            self._mount_claim(group, member, target, entry, self._claims.for_volume(key))

    def _add_anonymous(self, group: Group, member: Member, target: str, entry: _Entry) -> None:
        context = self._context
        owner = entry.owner
        owner_group = self._groups[owner.name]
        first = AnonymousVolume(owner.name, target)
        # A DaemonSet's pods cannot have claims of their own.
        is_global = owner_group.is_global and owner_group.restart is Restart.ALWAYS
        if is_unsaved(context, owner, target, is_from_image=entry.is_from_image, is_global=is_global):
            # A claim would replace the pod. `plan_update` refuses that, whatever the reason.
            owner.unsaved_volumes.add(target)
        elif is_global:
            why = "a global service keeps it only in its pods"
            context.warn(
                entry.path, f"an update will erase {target}, and so needs --renew-anon-volumes: {why}"
            )
        else:
            name = self._anonymous_claim(first, f"{owner.name}{target}", entry)
            if group is owner_group:
                group.replica_claims[name] = [
                    self._anonymous_claim(
                        first._replace(number=index + 1), default_claim_name(name, index), entry
                    )
                    for index in range(1, group.replicas)
                ]
            self._mount_claim(group, member, target, entry, name)
            return
        # For a VOLUME that is not mounted, the node gives the container a folder.
        if not entry.is_from_image or context.deployed_volume(member.name, target) is not None:
            source = core.VolumeSource(emptyDir=core.EmptyDirVolumeSource())
            _mount(group, member, target, source, target, entry)

    def _anonymous_claim(self, volume: AnonymousVolume, wanted_name: str, entry: _Entry) -> str:
        labels = entry.mount.get("volume", {}).get("labels")
        name = self._claims.ensure(volume.identity, wanted_name, entry.path, labels=labels)
        if entry.is_from_image:
            self._claims.added[name].metadata.annotations[FROM_IMAGE] = "true"
        return name

    def _mount_claim(
        self,
        group: Group,
        member: Member,
        target: str,
        entry: _Entry,
        claim: str,
        sub_path: str = "",
        *,
        is_local: bool = True,
    ) -> None:
        source = core.VolumeSource()
        source.persistentVolumeClaim.claimName = claim
        volume_mount = _mount(group, member, claim, source, target, entry, sub_path)
        if is_local:
            group.local_claims.add(claim)
        if not volume_mount.readOnly:
            group.is_stateful = True
            for name in (claim, *group.replica_claims.get(claim, ())):
                if name in self._claims.added:
                    _add_exclusions(self._claims.added[name].metadata, member, volume_mount.subPath)

    def _pin_to_machine(self, group: Group, member: Member) -> None:
        """Pins a pod that has a device, or whose clients know it by its machine's address."""
        if group.is_global:
            return
        for device in member.options.get("devices", ()):
            if not is_on_every_machine(device["source"]):
                self._binds.pin_resource(group, member, device["source"], member.path("devices"))
                group.is_stateful = True
        if member.service.get("network_mode") == "host" and group.replicas <= 1:
            self._binds.pin_resource(group, member, "the host's network", member.path("network_mode"))


def _add_exclusions(claim: meta.ObjectMeta, member: Member, sub_path: str) -> None:
    """Passes the patterns that a service excludes from backups on to a claim that it writes to."""
    settings = {**member.service.get("labels", {}), **member.service.get("annotations", {})}
    patterns = entries_of(settings, EXCLUDE)
    if sub_path:
        # A comma would end the pattern.
        patterns = [pattern_below("/" + sub_path.replace(",", "?"), each) for each in patterns]
    if patterns:
        claim.annotations[EXCLUDE] = ", ".join(sorted({*entries_of(settings_of(claim), EXCLUDE), *patterns}))


def _mount(
    group: Group,
    member: Member,
    wanted_name: str,
    source: core.VolumeSource,
    target: str,
    entry: _Entry,
    sub_path: str = "",
) -> core.VolumeMount:
    """Mounts a volume in a container, and adds the volume to the pod unless it has it already."""
    name = group.volume_names.allocate(
        f"{wanted_name} {source.hostPath.path} {source.hostPath.type}", wanted_name
    )
    if all(volume.name != name for volume in group.template.spec.volumes):
        group.template.spec.volumes.add(name=name, volumeSource=source)
    options = entry.mount.get("volume", {})
    sub_path = posixpath.normpath(posixpath.join(sub_path, options.get("subpath", "")))
    if entry.mount["type"] == "volume" and not options.get("nocopy"):
        populate = member.options.setdefault("populate", [])
        if name not in populate:
            populate.append(name)
    return member.container.volumeMounts.add(
        name=name,
        mountPath=target,
        readOnly=entry.mount.get("read_only") or None,
        subPath=None if sub_path == "." else sub_path,
    )


def is_unsaved(
    context: Context, member: Member, target: str, *, is_from_image: bool, is_global: bool
) -> bool:
    """Whether a service's deployed pods have a volume at `target` that new pods could not mount again.

    Each replica has its own claim, which every update mounts again, as Docker Compose does. An *unsaved*
    volume lies in its pod, because an earlier release has deployed that, or because the service runs on every
    node.
    """
    deployed = context.deployed_container(member.name)
    if deployed is None or member.name in context.target.renewed_services:
        return False
    workload = context.deployed_workload(member.name)
    if isinstance(workload, batch.Job) and jobs.true_condition(workload.status, jobs.COMPLETE):
        return False
    source = context.deployed_volume(member.name, target)
    if source is not None:
        return source.HasField("emptyDir") or (is_global and source.HasField("persistentVolumeClaim"))
    facts = context.target.images.get(deployed[0].image)
    # An unknown earlier version of the image probably has the same VOLUMEs.
    return is_from_image if facts is None else target in map(normalized, facts.volumes)
