"""Completes the agent's requests with the keys that an agent of an older version does not send.

The spawner is the parent process of the node's containers. The agent, the node's daemon, is a separate
process that sends it requests as JSON objects. With the keys completed, the rest of the spawner can read each
by subscript, which mypy checks. `protocol` documents the keys. All requests share the default values, so no
code may change one of them in place.
"""

from __future__ import annotations

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Mapping

    from orchestra_agent.runtime.spawner.config import ProcessConfig, SpawnerDecisions
    from orchestra_agent.runtime.spawner.protocol import request_parts, requests

# `open` creates a pod's sandbox.
# - `leased`: whether the pod is killed if the node is out of contact with the control plane for too long.
# - `host_names`: whether the pod shares the node's UTS namespace.
# - `user_ids`: with `hostUsers: false`, the file that records the range of user ids reserved for the pod.
# - `files`: the text of each file that all containers of the pod see, such as /etc/hosts.
_OPEN: requests.OpenOptions = {
    "hostname": "", "share_pids": False, "tmpfs": (), "limits": {}, "leased": False, "files": {},
    "host_names": False, "host_pids": False, "host_ipc": False, "sysctls": {}, "own_network": False,
    "user_ids": "", "in_host_namespace": False, "huge_pages": (), "hugetlbfs": (),
}  # fmt: skip
# `start` starts a container.
# - `scratch`: the directory for its writable layer.
# - `beside`: a container whose PID namespace it joins.
# - `agent`: the agent's /proc/PID, through which the spawner opens hostPaths in the agent's mount namespace.
# - `base`: its root file system. "image" is the image in `layers`. Orchestra can also run a container without
#   an image, on an overlay of the host's `/` ("node"), or on just the host paths in `shown` ("programs").
_START: requests.StartOptions = {
    "cwd": "", "scratch": "", "limits": {}, "oom_score": 0, "stdin": False, "tty": False, "mounts": (),
    "agent": "", "beside": "", "base": "node", "layers": (), "shown": (), "image_volumes": (),
    "security": None, "docker": None, "huge_pages": (), "edits": None,
}  # fmt: skip
# `execute` runs a command in a container. Only a request for `kubectl exec` has `streams`, which says which
# of the command's standard streams the agent gets.
_EXECUTE: requests.ExecuteOptions = {"streams": None, "overrides": None}
# `stats` asks for the resource usage of the pod with this uid, or with "" of all pods.
_STATS: requests.StatsOptions = {"pod": "", "pods_only": False}
# `remember` stores a checkpoint of a pod's state, for the agent's next start. `settled` lists the containers
# whose exits the checkpoint includes, so that the spawner can forget these exits.
_REMEMBER: requests.RememberOptions = {"settled": ()}
# `bequeath` sets up the death notice: a gRPC call that the spawner makes to the control plane if the agent
# dies. The control plane delays its answer until a new agent connects, for up to `stays_s` seconds. If the
# call breaks during that time, the control plane knows that the whole machine has gone down too.
_DEATH_NOTICE: requests.DeathNoticeOptions = {"stays_s": 0.0, "tls": ()}
# `list` asks for the pods and containers that a restarted agent takes over. With `try_users`, the reply also
# says whether this node can run pods with `hostUsers: false`.
_LIST: requests.ListOptions = {"agent": "", "try_users": False}
# The default keys of each operation that has any.
_BY_OPERATION: dict[str, Mapping[str, object]] = {
    "open": _OPEN, "start": _START, "execute": _EXECUTE, "stats": _STATS, "remember": _REMEMBER,
    "bequeath": _DEATH_NOTICE, "list": _LIST,
}  # fmt: skip

# The defaults inside the `security` object of a request.
# - `named_groups`: whether the process gets its user's supplementary groups from /etc/group.
# - `keeps_groups`: whether it keeps the supplementary groups of the agent's process instead.
# - `unmasked`: whether all of /proc and /sys stay visible.
# - `confined`: whether the node's files are hidden from the container, because the pod's Kubernetes namespace
#   enforces the Pod Security level baseline or restricted.
# - `of_image`: whether the container runs an image.
# - `hides_accounts`: whether a volume covers the image's /etc/passwd or /etc/group. Users and groups are then
#   looked up in the image's own files.
# - `is_ambient`: whether the capabilities are made ambient.
# - `is_batch`: whether the process has the scheduling policy SCHED_BATCH.
_SECURITY: request_parts.SecuritySettings = {
    "user": None, "group": None, "groups": (), "named_groups": False, "capabilities": 0, "privileged": False,
    "new_privileges": False, "read_only": False, "unmasked": False, "seccomp": "", "devices": (),
    "image_user": "", "confined": False, "keeps_groups": False, "of_image": False, "apparmor": "",
    "hides_accounts": False, "is_ambient": False, "is_batch": False, "group_names": (), "rlimits": (),
}  # fmt: skip
# The keys of a process's configuration that the spawner sets itself, and that are in no request. The "child"
# is the process that the spawner forks to run the container or the command.
# - `cgroup_view`: (what to mount at /sys/fs/cgroup, whether the container gets a cgroup namespace).
# - `cgroup_files`: the files that the child writes to in order to join its cgroups.
# - `cgroup`, `cgroup_namespace_fd`: the cgroup and cgroup namespace that a command of `execute` joins.
# - `no_devices_in_volumes`: whether the image and the volumes are mounted with nodev.
# - `spawner_proc`: the spawner's /proc/PID, through which the child reaches the spawner's mount namespace.
# - `own_terminal`: whether the child creates its pseudo-terminal itself, in the container's /dev/pts.
# - `hand_over_fd`: with `hostUsers: false`, the child lacks the privileges to build its root file system, so
#   a second child does that. This is the socket on which it sends the finished mount namespace to the first.
_DECISIONS: SpawnerDecisions = {
    "seccomp_filter": b"", "cgroup_view": ((), False), "cgroup_files": (), "cgroup": "",
    "cgroup_namespace_fd": -1, "no_devices_in_volumes": False, "spawner_proc": "", "own_terminal": False,
    "hand_over_fd": -1,
}  # fmt: skip


def completed_request(request: Mapping[str, object], op: str) -> dict[str, object]:
    """Returns a copy of a request with every key of its operation."""
    return {**_BY_OPERATION.get(op, {}), **request}


def blank_config() -> ProcessConfig:
    """Returns a configuration in which every key is empty or has its default."""
    return {
        **_START, **_DECISIONS, "op": "", "id": None, "container": "", "pod": "", "argv": [], "env": {},
        "log": "", "log_bytes_max": 0, "log_files_max": 0,
    }  # fmt: skip


def container_config(request: requests.ReceivedStart) -> ProcessConfig:
    """Returns the configuration for a request to start a container."""
    return {**request, **_DECISIONS, "security": completed_security(request["security"])}


def completed_security(
    security: request_parts.SecuritySettings | None,
) -> request_parts.SecuritySettings | None:
    """Returns a copy of the settings in which each missing key has its default."""
    return {**_SECURITY, **security} if security else None


def security_of(config: ProcessConfig) -> request_parts.SecuritySettings:
    """Returns the security settings. For a process without any, every option in the result is off."""
    return config["security"] or _SECURITY
