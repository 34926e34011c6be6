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

    from orchestra_agent.runtime.spawner import protocol
    from orchestra_agent.runtime.spawner.config import ProcessConfig, SpawnerDecisions

# `open` creates a pod's sandbox. A `leased` pod is killed when the node's lease expires, which is a deadline
# that the control plane extends while the agent reaches it. `host_names` shares the node's UTS namespace, and
# `user_ids` is the file that records the pod's range of user ids. `files` has the text of each file that all
# containers of the pod see, such as /etc/hosts.
_OPEN: protocol.OpenOptions = {
    "hostname": "", "share_pids": False, "tmpfs": (), "limits": {}, "leased": False, "files": {},
    "host_names": False, "host_pids": False, "host_ipc": False, "sysctls": {}, "own_network": False,
    "user_ids": "",
}  # fmt: skip
# `start` starts a container. `scratch` is the directory for its writable layer, `agent` is the agent's
# directory in /proc, and `beside` is a container whose PID namespace it joins. `base` says what its root file
# system is made of: "node" is the host's files, and "programs" is only the host's paths that `shown` lists.
_START: protocol.StartOptions = {
    "cwd": "", "scratch": "", "limits": {}, "oom_score": 0, "stdin": False, "tty": False, "mounts": (),
    "agent": "", "beside": "", "base": "node", "layers": (), "shown": (), "image_volumes": (),
    "security": None,
}  # fmt: skip
# `execute` runs a command in a container. Only an interactive command has `streams`.
_EXECUTE: protocol.ExecuteOptions = {"streams": None}
# `stats` asks for the resource usage of the pod with this uid, or with "" of all pods.
_STATS: protocol.StatsOptions = {"pod": ""}
# `remember` stores a checkpoint of a pod's state, for the agent's next start. `settled` lists the containers
# whose exits the checkpoint includes, so that the spawner can forget these exits.
_REMEMBER: protocol.RememberOptions = {"settled": ()}
# A death notice is the gRPC call by which the spawner informs a master that the agent has died. `stays_s` is
# how long that call is held open.
_DEATH_NOTICE: protocol.DeathNoticeOptions = {"stays_s": 0.0, "tls": ()}
# `list` asks for everything that a restarted agent takes over. `try_users` also tests user namespaces.
_LIST: protocol.ListOptions = {"agent": "", "try_users": False}
# The default keys of each operation that has any. "bequeath" sets the death notice; released versions use
# that name.
_BY_OPERATION: dict[str, Mapping[str, object]] = {
    "open": _OPEN, "start": _START, "execute": _EXECUTE, "stats": _STATS, "remember": _REMEMBER,
    "bequeath": _DEATH_NOTICE, "list": _LIST,
}  # fmt: skip

# `named_groups` adds the user's groups from /etc/group, and `keeps_groups` keeps the agent's. `unmasked`
# leaves all of /proc and /sys visible. `confined` means that the pod's Kubernetes namespace enforces the Pod
# Security level baseline or restricted, so the host's files are hidden from it. `of_image` means that the
# container runs an image, and `hides_accounts` that a volume covers the image's /etc/passwd or /etc/group.
# `is_ambient` makes the capabilities ambient, and `is_batch` selects the scheduling policy SCHED_BATCH.
_SECURITY: protocol.SecuritySettings = {
    "user": None, "group": None, "groups": (), "named_groups": False, "capabilities": 0, "privileged": False,
    "new_privileges": False, "read_only": False, "unmasked": False, "seccomp": "", "devices": (),
    "image_user": "", "confined": False, "keeps_groups": False, "of_image": False, "apparmor": "",
    "hides_accounts": False, "is_ambient": False, "is_batch": False,
}  # fmt: skip
# The keys of a process's configuration that the spawner sets itself, and that are in no request.
# `cgroup_view` has the mounts at /sys/fs/cgroup, and whether the container gets a cgroup namespace. The child
# that the spawner forks joins its cgroups by writing to `cgroup_files`. `cgroup` and `cgroup_namespace_fd`
# are what a command joins when it is executed in a running container. `no_devices_in_volumes` mounts the
# image and the volumes with nodev, and `spawner_proc` is the spawner's directory in /proc. With
# `own_terminal` the child creates its terminal itself. In a pod with `hostUsers: false`, a second, privileged
# child builds the root file system, and passes on its mount namespace through the socket `hand_over_fd`.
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


def container_config(request: protocol.ReceivedStart) -> ProcessConfig:
    """Returns the configuration for a request to start a container."""
    return {**request, **_DECISIONS, "security": completed_security(request["security"])}


def completed_security(security: protocol.SecuritySettings | None) -> protocol.SecuritySettings | None:
    """Returns a copy of the settings with the keys that an older agent or spawner has left out."""
    return {**_SECURITY, **security} if security else None


def security_of(config: ProcessConfig) -> protocol.SecuritySettings:
    """Returns the security settings. For a process without any, every option in the result is off."""
    return config["security"] or _SECURITY
