"""Completes requests and configurations with the keys that they may lack.

The rest of the spawner can then read each key by subscript, which mypy checks. `protocol` documents the keys.
All requests share the default values, so no code may change one of them in place.
"""

from __future__ import annotations

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Mapping

    from orchestra_agent.runtime.spawner.config import ProcessConfig, SpawnerDecisions
    from orchestra_agent.runtime.spawner.protocol import request_parts, requests

_EXECUTE: requests.ExecuteOptions = {"streams": None, "overrides": None, "detached": False}
# The default keys of each operation that has any.
_BY_OPERATION: dict[str, Mapping[str, object]] = {
    "execute": _EXECUTE,
    # An agent of 0.7.0 does not send these.
    "start": {"view": None, "log_surplus_s": -1.0},
    "listen": {"protocol": "TCP"},
    "signal": {"grace_s": float("inf")},
}

_SECURITY: request_parts.SecuritySettings = {
    "user": None, "group": None, "groups": (), "named_groups": False, "capabilities": 0, "privileged": False,
    "new_privileges": False, "read_only": False, "unmasked": False, "seccomp": "", "devices": (),
    "image_user": "", "confined": False, "keeps_groups": False, "of_image": False, "apparmor": "",
    "hides_accounts": False, "is_ambient": False, "is_batch": False, "group_names": (), "rlimits": (),
    "cpus": (),
}  # fmt: skip
_DECISIONS: SpawnerDecisions = {
    "seccomp_filter": b"", "cgroup_view": ((), False), "cgroup_files": (), "cgroup": "",
    "cgroup_namespace_fd": -1, "no_devices_in_volumes": False, "spawner_proc": "", "own_terminal": False,
    "hand_over_fd": -1, "port_guard_fd": -1,
}  # fmt: skip


def completed_request(request: Mapping[str, object], op: str) -> dict[str, object]:
    """Returns a copy of a request with every key of its operation."""
    return {**_BY_OPERATION.get(op, {}), **request}


def blank_config() -> ProcessConfig:
    """Returns a configuration in which every key is empty or has its default."""
    return {
        **_DECISIONS, "op": "", "id": None, "container": "", "pod": "", "argv": [], "env": {}, "log": "",
        "log_bytes_max": 0, "log_files_max": 0, "log_surplus_s": -1.0, "cwd": "", "scratch": "", "limits": {},
        "oom_score": 0, "stdin": False, "tty": False, "mounts": (), "agent": "", "beside": "", "base": "node",
        "layers": (), "shown": (), "image_volumes": (), "security": None, "docker": None, "huge_pages": (),
        "edits": None, "hold_s": 0.0, "view": None,
    }  # fmt: skip


def container_config(request: requests.ReceivedStart) -> ProcessConfig:
    """Returns the configuration for a request to start a container."""
    return {**request, **_DECISIONS}


def completed_security(
    security: request_parts.SecuritySettings | None,
) -> request_parts.SecuritySettings | None:
    """Adds the keys that the settings of a running container lack if it has outlived upgrades."""
    return {**_SECURITY, **security} if security else None


def security_of(config: ProcessConfig) -> request_parts.SecuritySettings:
    """Returns the security settings. For a process without any, every option in the result is off."""
    return config["security"] or _SECURITY
