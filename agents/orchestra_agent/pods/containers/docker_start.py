"""Prepares one start of a container with Docker options: its user, limits, devices, layer and volumes.

This module is imported only for a pod with the annotation `orchestra.dev/docker-options`. The container's
spec is built as usual, with the image from `DockerStart.with_options`, and then `complete` adds the rest.

Such a container keeps these files for all its runs, in the folder `PodDirectory.kept_files`:

    layer-IMAGE      the writable layer. IMAGE is a hash of the image's id, so a new image gets a new layer.
    populated-IMAGE  an empty file, once a run with that image has started. Like Docker, later runs then
                     populate no volumes: they would copy from a layer that the program has changed.
    image            the image as the pod's spec named it at the last start.
    volume-PATH      the anonymous volume for one VOLUME of the image. PATH is a hash of its path.
    file-PATH        the copy of a ConfigMap's file for the option `files`.
"""

import contextlib
import hashlib
import os
import resource
import stat
from collections.abc import Collection, Iterator
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from orchestra.objects.pods.docker_options import UNLIMITED, ContainerOptions
from orchestra.objects.pods.isolation import is_confined
from orchestra.objects.pods.restrictions import has_user_namespace
from orchestra.pb import core
from orchestra_agent.images.contract import ImageHealthCheck, Images, UnpackedImage, is_pushed_folder
from orchestra_agent.node import user_ids
from orchestra_agent.node.tree_removal import remove_tree
from orchestra_agent.pod_model.lifecycle.health import HealthCheck, merged_check
from orchestra_agent.pod_model.spec import docker_containers
from orchestra_agent.pod_model.spec.docker_annotation import restricts_user
from orchestra_agent.pod_model.spec.docker_containers import DeviceRule, normalized, warning
from orchestra_agent.pod_model.spec.security import SecurityFailure
from orchestra_agent.pods.containers.owned_files import with_owned_files
from orchestra_agent.pods.containers.pod_images import ContainerImages
from orchestra_agent.runtime.contract import ContainerSpec, Security, VolumeMount
from orchestra_agent.runtime.spawner.linux import syscalls
from orchestra_agent.volumes.directory import PodDirectory

if TYPE_CHECKING:
    from orchestra_agent.runtime.spawner.protocol.request_parts import DockerSettings

_DEVICES_MAX = 1024
# The values of `VolumeMount.kind` that can be populated: emptyDirs, hostPaths and persistent volumes.
_WRITABLE_KINDS = ("disk", "memory", "node", "remote")
_OOM_SCORE_MIN = -1000


class KeptFiles(NamedTuple):
    layer: Path
    anonymous_volumes: list[VolumeMount]
    # The paths of the volumes that get the image's files if they are empty.
    to_populate: list[str]


class DockerStart:
    """One start of one container. After `complete`, `warnings` says which options the node ignores."""

    def __init__(
        self, pod: core.Pod, container: core.Container, options: ContainerOptions, directory: PodDirectory
    ) -> None:
        self._pod = pod
        self._container = container
        self._options = options
        self._kept = directory.kept_files(container.name)
        # The image with the options applied. It is None if the container runs on the node's own files.
        self._image: UnpackedImage | None = None
        self.warnings: list[str] = []

    @property
    def runs_image(self) -> bool:
        """Whether the container's root file system is an image. `with_options` finds that out."""
        return self._image is not None

    @property
    def _runs_health_check(self) -> bool:
        # Only an init container that is no sidecar has no readiness.
        is_init = any(each.name == self._container.name for each in self._pod.spec.initContainers)
        has_readiness = not is_init or self._container.restartPolicy == "Always"
        return has_readiness and not self._container.HasField("readinessProbe")

    def earlier_image(self, images: Images, last_reference: str) -> str:
        """Returns the id of the image that the container has run before, or "" if it is to get a new one.

        As in Docker, a container keeps its image when the tag moves. `last_reference` is the image in the
        container's state, which stands in for the file that an earlier release has not written.
        """
        if not any(self._kept.glob("populated-*")):
            return ""
        with contextlib.suppress(FileNotFoundError):
            last_reference = (self._kept / "image").read_text(errors="replace") or last_reference
        if last_reference not in ("", self._container.image):
            return ""
        listed = (each.id for each in images.list_images())
        return next((each for each in listed if self._populated_marker(each).exists()), "")

    def lacks_health_check(self, images: ContainerImages) -> bool:
        """Whether the image's HEALTHCHECK matters, and the node does not know it."""
        is_disabled = self._options.get("healthcheck", {}).get("test", [])[:1] == ["NONE"]
        is_unknown = images.image is not None and images.image.health_check is None
        return is_unknown and self._runs_health_check and not is_disabled

    def health_check(self, images: ContainerImages) -> HealthCheck | None:
        """Returns the check that decides the container's readiness, or None."""
        options = self._options.get("healthcheck", {})
        if self.lacks_health_check(images):
            why = "an earlier release has pulled the image without recording it, and another pull has failed"
            self.warnings.append(warning("healthcheck", f"the image's HEALTHCHECK is ignored: {why}"))
        of_image = images.image.health_check if images.image is not None else None
        check = merged_check(options, of_image or ImageHealthCheck(), is_confined=is_confined(self._pod))
        if self._runs_health_check:
            return check
        if check is not None and options:
            why = "the container has a readinessProbe, or is an init container"
            self.warnings.append(warning("healthcheck", f"it is ignored: {why}"))
        return None

    def with_options(self, images: ContainerImages) -> ContainerImages:
        """Returns the images, in which the options have replaced the image's USER and ENTRYPOINT."""
        if images.image is None or is_pushed_folder(images.image):
            return images
        config = docker_containers.effective_config(images.image.config, self._options)
        self._image = replace(images.image, config=config)
        return replace(images, image=self._image)

    def complete(self, spec: ContainerSpec, spawner_root: str) -> ContainerSpec:
        """Adds the remaining options to the spec. It blocks. Raises: SecurityFailure, OSError."""
        if is_confined(self._pod):
            self.warnings += docker_containers.ignored_when_confined(self._options)
        if "hookUsers" in self._options and restricts_user(self._pod, self._container):
            self.warnings.append(warning("hookUsers", "it is ignored: the securityContext restricts users"))
        score, warnings = docker_containers.oom_score_of(
            self._options, spec.oom_score, self._lowest_oom_score(spec.oom_score)
        )
        self.warnings += warnings
        if self._image is None or spec.security is None:
            self.warnings += docker_containers.ignored_without_image(self._options)
            return replace(spec, oom_score=score)
        mounted = {normalized(mount.target) for mount in spec.mounts}
        tmpfs, warnings = docker_containers.tmpfs_mounts(
            self._options, mounted, host_ipc=self._pod.spec.hostIPC
        )
        self.warnings += warnings
        mounted.update(each["target"] for each in tmpfs)
        layer = self._prepare_layer(self._image)
        anonymous = [
            self._anonymous_volume(path)
            for path in docker_containers.anonymous_volume_paths(self._image.config, mounted)
        ]
        to_populate = [*self._mounts_to_populate(spec), *anonymous]
        if self._populated_marker(self._image.id).exists():
            # A volume in memory is empty again after a reboot.
            to_populate = [mount for mount in to_populate if mount.kind == "memory"]
        mounts, warnings = with_owned_files(
            spec.mounts, self._options.get("files", ()), self._kept, spawner_root
        )
        self.warnings += warnings
        devices, rules = self._devices()
        settings: DockerSettings = {
            "layer": str(layer.relative_to(spec.scratch)),
            "init": self._options.get("init", False),
            "populate": [normalized(mount.target) for mount in to_populate],
            "tmpfs": tmpfs,
            "devices": devices,
            "device_rules": rules,
        }
        return replace(
            spec,
            environment=self._environment(spec),
            mounts=(*mounts, *anonymous),
            oom_score=score,
            security=self._security(spec.security, self._image.config.user),
            # The anonymous volumes replace the directories that the runtime would create for a single run.
            root=replace(spec.root, image_volumes=()),
            docker=settings,
        )

    def _environment(self, spec: ContainerSpec) -> dict[str, str]:
        environment = {"TERM": "xterm", **spec.environment} if spec.tty else dict(spec.environment)
        hostname = docker_containers.chosen_hostname(
            docker_containers.readable_options(self._pod), os.uname().nodename
        )
        if hostname and all(variable.name != "HOSTNAME" for variable in self._container.env):
            environment["HOSTNAME"] = hostname
        return environment

    def kept_files(self, image: UnpackedImage, mounted: Collection[str]) -> KeptFiles:
        """Returns the container's own files, without a start. `mounted` has its volumes' paths. It blocks.

        Raises: SecurityFailure, OSError.
        """
        layer = self._kept / f"layer-{_short_hash(image.id)}"
        has_run = self._populated_marker(image.id).exists()
        if has_run and not (layer / "upper").exists():
            raise SecurityFailure(
                "this node keeps the container's files in memory, where only it can see them"
            )
        self._kept.mkdir(exist_ok=True)
        covered = {
            normalized(path)
            for path in (*mounted, *(each["target"] for each in self._options.get("tmpfs", ())))
        }
        paths = docker_containers.anonymous_volume_paths(image.config, covered)
        populated = [
            normalized(each.mountPath)
            for each in self._container.volumeMounts
            if each.name in self._options.get("populate", ())
        ]
        return KeptFiles(
            layer, list(map(self._anonymous_volume, paths)), [] if has_run else [*populated, *paths]
        )

    def started(self) -> None:
        """Notes that the container's program has started. Raises: OSError."""
        if self._image is not None:
            self._populated_marker(self._image.id).touch()
            (self._kept / "image").write_text(self._container.image)

    # -- files ---------------------------------------------------------------------------------------

    def _populated_marker(self, image_id: str) -> Path:
        return self._kept / f"populated-{_short_hash(image_id)}"

    def _prepare_layer(self, image: UnpackedImage) -> Path:
        """Removes the layers of other images, and returns the path of this image's layer."""
        self._kept.mkdir(exist_ok=True)
        layer = self._kept / f"layer-{_short_hash(image.id)}"
        for other in self._kept.glob("populated-*"):
            if other != self._populated_marker(image.id):
                other.unlink()
        for other in self._kept.glob("layer-*"):
            if other != layer:
                remove_tree(other)
        return layer

    def _anonymous_volume(self, path: str) -> VolumeMount:
        folder = self._kept / f"volume-{_short_hash(path)}"
        if not folder.exists():
            folder.mkdir()
            folder.chmod(0o755)
        return VolumeMount(str(folder), path, read_only=False, volume=str(folder), kind="disk")

    def _mounts_to_populate(self, spec: ContainerSpec) -> Iterator[VolumeMount]:
        read_only_claims = {
            each.name for each in self._pod.spec.volumes if each.volumeSource.persistentVolumeClaim.readOnly
        }
        # The spec's mounts begin with the container's volumeMounts.
        for volume_mount, mount in zip(self._container.volumeMounts, spec.mounts, strict=False):
            if volume_mount.name not in self._options.get("populate", ()):
                continue
            if mount.kind in _WRITABLE_KINDS and volume_mount.name not in read_only_claims:
                yield mount
            else:
                self.warnings.append(warning("populate", f'"{volume_mount.name}" is a read-only volume'))

    # -- privileges ----------------------------------------------------------------------------------

    def _devices(self) -> tuple[list[tuple[str, str]], list[DeviceRule]]:
        """Returns each device file with its path in the container, and the cgroup's rules."""
        source_by_target = {}
        rules = docker_containers.extra_device_rules(self._options)
        for device in self._options.get("devices", ()):
            access = device.get("permissions", "rwm")
            found = _device_files(device["source"])
            if not found:
                raise SecurityFailure(warning("devices", f"this node has no device at {device['source']}"))
            if not syscalls.is_host_root() and not {"r", "w"} <= set(access):
                why = "this node's agent is not root" if user_ids.host_uid() else "this node is a container"
                self.warnings.append(warning("devices", f"the permissions {access} are not enforced: {why}"))
            for suffix, (source, status) in found.items():
                target = normalized(device.get("target", device["source"]) + suffix)
                if docker_containers.is_replaceable_device(target):
                    source_by_target[target] = source
                    kind = "b" if stat.S_ISBLK(status.st_mode) else "c"
                    rules.append((kind, os.major(status.st_rdev), os.minor(status.st_rdev), access))
            if len(rules) > _DEVICES_MAX:
                raise SecurityFailure(warning("devices", f"a container can have {_DEVICES_MAX} at most"))
        return [(source, target) for target, source in source_by_target.items()], rules

    def _security(self, security: Security, user: str) -> Security:
        security, warnings = docker_containers.with_groups(security, user, self._options)
        self.warnings += warnings
        if user_ids.host_uid() and (self._options.get("devices") or not user_ids.agent_namespace.count):
            # Without root, only the groups of the agent's user give access to the node's devices. They
            # cannot be combined with others. Without subordinate ids, there are no other groups at all.
            security = replace(security, keeps_groups=True, group_names=())
            if self._options.get("groupAdd"):
                why = "the container keeps the groups of the agent's ordinary user"
                self.warnings.append(warning("groupAdd", f"it is ignored: {why}"))
        elif user_ids.host_uid() and max(security.groups, default=0) >= user_ids.agent_namespace.count:
            highest = user_ids.agent_namespace.count - 1
            raise SecurityFailure(warning("groupAdd", f"/etc/subgid gives this agent no id above {highest}"))
        rlimits, warnings = docker_containers.rlimits_of(self._options, self._rlimit_ceilings())
        self.warnings += warnings
        cpus = docker_containers.allowed_cpus(self._options, os.sched_getaffinity(0))
        return replace(security, rlimits=rlimits, cpus=cpus)

    def _may_exceed_node_limits(self) -> bool:
        """Whether the container may get higher hard limits than the agent has."""
        is_restricted = is_confined(self._pod) or has_user_namespace(self._pod.spec)
        return not is_restricted and _has_cap_sys_resource()

    def _rlimit_ceilings(self) -> dict[str, int]:
        names = self._options.get("ulimits", {}).keys() - {"locks"}
        if not names:
            return {}
        if self._may_exceed_node_limits():
            # Even root cannot exceed this sysctl.
            return {"nofile": int(Path("/proc/sys/fs/nr_open").read_text())}
        hard_limits = {
            name: resource.getrlimit(getattr(resource, f"RLIMIT_{name.upper()}"))[1] for name in names
        }
        return {
            name: UNLIMITED if hard == resource.RLIM_INFINITY else hard for name, hard in hard_limits.items()
        }

    def _lowest_oom_score(self, usual: int) -> int:
        if is_confined(self._pod):
            return usual
        if "oomScoreAdj" not in self._options or _has_cap_sys_resource():
            return _OOM_SCORE_MIN
        return int(Path("/proc/self/oom_score_adj").read_text())


def _short_hash(text: str) -> str:
    return hashlib.sha256(text.encode()).hexdigest()[:16]


def _has_cap_sys_resource() -> bool:
    """Whether the agent may raise hard limits and lower OOM scores. Root in a container often may not."""
    return syscalls.is_host_root() and bool(syscalls.effective_capabilities() & syscalls.CAP_SYS_RESOURCE)


def _device_files(path: str) -> dict[str, tuple[str, os.stat_result]]:
    """Returns the device at a path, or those in a directory, each with its real path and its status.

    The key is the rest of the device's path after `path`, such as "/card0", or "" for `path` itself.
    """
    top = os.path.realpath(path)
    candidates = [top]
    for folder, folders, names in os.walk(top):
        # /dev/pts and /dev/shm, for example, are file systems of their own, which the container has too.
        folders[:] = [name for name in folders if not os.path.ismount(f"{folder}/{name}")]
        candidates += [f"{folder}/{name}" for name in names]
    found = {}
    for candidate in candidates:
        try:
            status = os.lstat(candidate)
        except FileNotFoundError:
            continue
        if stat.S_IFMT(status.st_mode) in (stat.S_IFCHR, stat.S_IFBLK):
            found[candidate.removeprefix(top)] = (candidate, status)
    return found
