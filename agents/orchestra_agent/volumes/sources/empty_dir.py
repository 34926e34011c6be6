"""Creates emptyDir volumes, and computes the size of those in memory.

Source: Kubernetes, "Volumes", emptyDir.
"""

import os
import stat
from pathlib import Path
from typing import Final

from orchestra.objects.pods.resources import huge_page_amounts, pod_amounts
from orchestra.objects.quantity import parse_quantity
from orchestra.pb import core
from orchestra_agent.node import user_ids
from orchestra_agent.pod_model.spec.environment import NodeFacts
from orchestra_agent.pod_model.spec.resources import limits_of_pod
from orchestra_agent.volumes.failures import VolumeFailure

MEMORY: Final = "Memory"
# This medium may also name a page size, as in HugePages-2Mi.
_HUGE_PAGES: Final = "HugePages"
# Any user of a container may write.
_MODE: Final = 0o777
# Set-group-ID: files made in the directory belong to its group.
_SET_GROUP_ID: Final = 0o2000


def follows_kubelet_defaults(pod: core.Pod, mount_namespace_root: str) -> bool:
    """Returns whether a pod's volumes get the same file permissions and tmpfs sizes as under the kubelet.

    They do if a container of the pod names an image, and the node has a mount namespace for volumes.
    `mount_namespace_root` is the path at which the agent sees the "/" of that namespace, or "" without one.
    """
    containers = (*pod.spec.initContainers, *pod.spec.containers)
    return bool(mount_namespace_root) and any(each.image for each in containers)


def fs_group(pod: core.Pod) -> int:
    """Returns the pod's fsGroup, or -1 if it has none or the agent cannot chown files to that group.

    An agent can use only the groups that its user namespace maps.
    """
    context = pod.spec.securityContext
    can_chown = os.geteuid() == 0 and user_ids.has_gid(context.fsGroup)
    return context.fsGroup if context.HasField("fsGroup") and can_chown else -1


def provide_empty_dir(
    source: core.EmptyDirVolumeSource, directory: Path, group: int = -1, *, is_sticky: bool = False
) -> None:
    """Makes the directory if it is missing, and sets its mode and group.

    `group` is the pod's fsGroup, or -1 if it has none. Unless `source` sets a mode, the directory gets 0777,
    or 1777 (like /tmp) with `is_sticky`. Raises: VolumeFailure, OSError.
    """
    if source.medium not in ("", MEMORY) and not has_huge_pages(source):
        raise VolumeFailure(
            f'emptyDir: medium "{source.medium}" is not supported: use "", Memory or HugePages'
        )
    directory.mkdir(parents=True, exist_ok=True)
    mode = source.mode if source.HasField("mode") else _MODE | (stat.S_ISVTX if is_sticky else 0)
    if group >= 0:
        os.chown(directory, -1, group)
        mode |= _SET_GROUP_ID
    directory.chmod(mode)


def has_huge_pages(source: core.EmptyDirVolumeSource) -> bool:
    """Whether the volume is a hugetlbfs."""
    return source.medium.partition("-")[0] == _HUGE_PAGES


def huge_page_bytes(source: core.EmptyDirVolumeSource, pod: core.Pod) -> int:
    """Returns the size of a volume's huge pages, which the pod must request. Raises: VolumeFailure."""
    sizes = set(huge_page_amounts(pod_amounts(pod.spec)))
    if source.medium != _HUGE_PAGES:
        try:
            sizes &= {parse_quantity(source.medium.removeprefix(f"{_HUGE_PAGES}-")).value()}
        except ValueError:
            raise VolumeFailure(
                f"medium {source.medium} has no valid page size, as in HugePages-2Mi"
            ) from None
    if not sizes:
        raise VolumeFailure(
            f"medium {source.medium} needs a request for such pages, as in hugepages-2Mi: 64Mi"
        )
    if len(sizes) > 1:
        raise VolumeFailure(
            "the pod requests huge pages of several sizes: name one, as in medium HugePages-2Mi"
        )
    return sizes.pop()


def memory_limit(source: core.EmptyDirVolumeSource, pod: core.Pod, node: NodeFacts | None = None) -> int:
    """Returns the size limit of a volume in memory, in bytes, or 0 if it has none.

    It is the lesser of the volume's sizeLimit and the pod's memory limit. Without a pod-level limit, the sum
    of the containers' limits counts, if each container has one. The caller passes `node` if
    `follows_kubelet_defaults` is true. The kubelet's rule then applies, which also considers init containers
    and the node's allocatable memory.
    """
    limits = [parse_quantity(source.sizeLimit.string).value()] if source.sizeLimit.string else []
    amounts = [container.resources.limits for container in pod.spec.containers]
    if node is not None:
        # The limit on processes (`pids`) does not matter here.
        pod_cgroup_limits = limits_of_pod(pod, pids=0)
        allocatable_bytes = node.memory_bytes
        limits += [pod_cgroup_limits.memory, allocatable_bytes]
    elif "memory" in pod.spec.resources.limits:
        limits.append(parse_quantity(pod.spec.resources.limits["memory"].string).value())
    elif amounts and all("memory" in container_limits for container_limits in amounts):
        limits.append(
            sum(parse_quantity(container_limits["memory"].string).value() for container_limits in amounts)
        )
    return min((limit for limit in limits if limit > 0), default=0)
