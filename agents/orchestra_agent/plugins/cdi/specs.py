"""Parses and validates one CDI spec file.

Source: cncf-tags/container-device-interface, SPEC.md.
"""

import json
import posixpath
import re
from collections.abc import Collection, Mapping
from dataclasses import dataclass
from typing import Any, Final

from orchestra_agent.plugins.cdi.edits import ContainerEdits, DeviceNode, Hook, Mount

_VERSIONS: Final = ("0.1.0", "0.2.0", "0.3.0", "0.4.0", "0.5.0", "0.6.0", "0.7.0", "0.8.0", "1.0.0", "1.1.0")
_HOOK_STAGES: Final = (
    "prestart",
    "createRuntime",
    "createContainer",
    "startContainer",
    "poststart",
    "poststop",
)
# The default and the highest timeout of a hook. The whole start of a container has a timeout too.
_HOOK_SECONDS_MAX: Final = 25
_ID_MAX: Final = 2**31 - 1
# The most entries in one list. Without a limit, YAML aliases could make a small file take very long.
_ENTRIES_MAX: Final = 4096
_KIND: Final = re.compile(r"[A-Za-z]([\w.-]*[A-Za-z0-9])?/[A-Za-z]([\w.-]*[A-Za-z0-9])?", re.ASCII)
_DEVICE_NAME: Final = re.compile(r"[A-Za-z0-9]([\w.:-]*[A-Za-z0-9])?", re.ASCII)
_UNSUPPORTED_EDITS: Final = ("intelRdt", "netDevices")


class InvalidSpec(ValueError):
    """A file is not a valid CDI spec."""


@dataclass(frozen=True, slots=True)
class Spec:
    """The content of one spec file."""

    # VENDOR/CLASS, such as "nvidia.com/gpu".
    kind: str
    # These apply once to a container that gets any of the devices.
    common_edits: ContainerEdits
    # By the device's qualified name, such as "nvidia.com/gpu=0".
    devices: Mapping[str, ContainerEdits]


def parse_spec(content: bytes) -> Spec:
    """Parses a spec in JSON or YAML. Raises: InvalidSpec."""
    top = _fields(
        _decode(content), "the spec", ("cdiVersion", "kind", "annotations", "devices", "containerEdits")
    )
    version = _text(top.get("cdiVersion"), "cdiVersion")
    if version not in _VERSIONS:
        raise InvalidSpec(f'cdiVersion "{version:.20}" is not one of {_VERSIONS[0]} to {_VERSIONS[-1]}')
    kind = _text(top.get("kind"), "kind")
    if not _KIND.fullmatch(kind):
        raise InvalidSpec(f'kind "{kind:.80}" does not have the form VENDOR/CLASS')
    devices: dict[str, ContainerEdits] = {}
    for entry in _list(top, "devices"):
        device = _fields(entry, "a device", ("name", "annotations", "containerEdits"))
        name = _text(device.get("name"), "a device's name")
        if not _DEVICE_NAME.fullmatch(name):
            raise InvalidSpec(f'"{name:.80}" is not a valid name of a device')
        if f"{kind}={name}" in devices:
            raise InvalidSpec(f'the device "{name}" is listed twice')
        devices[f"{kind}={name}"] = _edits(device.get("containerEdits"))
    if not devices:
        raise InvalidSpec("it has no devices")
    return Spec(kind, _edits(top.get("containerEdits")), devices)


def _decode(content: bytes) -> Any:
    try:
        return json.loads(content)
    except (ValueError, RecursionError):
        # JSON is tried first because it is faster, and spares a node with only such files this import.
        import yaml
    try:
        return yaml.safe_load(content)
    except (yaml.YAMLError, ValueError, RecursionError) as error:
        raise InvalidSpec(f"it is neither JSON nor YAML: {' '.join(str(error).split()):.200}") from None


def _edits(value: Any) -> ContainerEdits:
    known = ("env", "deviceNodes", "mounts", "hooks", "additionalGids", *_UNSUPPORTED_EDITS)
    edits = _fields(value or {}, "containerEdits", known)
    unsupported = [name for name in _UNSUPPORTED_EDITS if edits.get(name)]
    mounts = []
    for entry in _list(edits, "mounts"):
        mount = _fields(entry, "a mount", ("hostPath", "containerPath", "type", "options"))
        options = tuple(_text(option, "a mount's option") for option in _list(mount, "options"))
        mount_type = _text(mount.get("type") or "bind", "a mount's type")
        if mount_type in ("bind", "none") or "bind" in options or "rbind" in options:
            mounts.append(Mount(_path(mount, "hostPath"), _path(mount, "containerPath"), options))
        else:
            unsupported.append(f"a mount of the type {mount_type:.20}")
    gids = [_number(gid, "additionalGids") for gid in _list(edits, "additionalGids")]
    return ContainerEdits(
        _variables(edits),
        tuple(map(_device_node, _list(edits, "deviceNodes"))),
        tuple(mounts),
        tuple(map(_hook, _list(edits, "hooks"))),
        # The specification says to ignore the group 0.
        tuple(gid for gid in gids if gid),
        tuple(unsupported),
    )


def _device_node(value: Any) -> DeviceNode:
    numeric = ("major", "minor", "fileMode", "uid", "gid")
    node = _fields(value, "a device node", ("path", "hostPath", "type", "permissions", *numeric))
    path = _path(node, "path")
    device_type = _text(node.get("type") or "", "a device node's type")
    if device_type not in ("", "b", "c", "u", "p"):
        raise InvalidSpec(f'the device node {path} has the unknown type "{device_type:.20}"')
    permissions = _text(node.get("permissions") or "rwm", "permissions")
    if permissions != "none" and not set(permissions) <= set("rwm"):
        raise InvalidSpec(f'the device node {path} has the unknown permissions "{permissions:.20}"')
    numbers = {name: _number(node[name], name) for name in numeric if node.get(name) is not None}
    return DeviceNode(
        path,
        _path(node, "hostPath") if node.get("hostPath") else path,
        # An unbuffered ("u") device is a character device.
        device_type.replace("u", "c"),
        numbers.get("major", 0),
        numbers.get("minor", 0),
        "" if permissions == "none" else permissions,
        numbers.get("fileMode"),
        numbers.get("uid"),
        numbers.get("gid"),
    )


def _hook(value: Any) -> Hook:
    hook = _fields(value, "a hook", ("hookName", "path", "args", "env", "timeout"))
    stage = _text(hook.get("hookName"), "hookName")
    if stage not in _HOOK_STAGES:
        raise InvalidSpec(f'hookName "{stage:.40}" is not one of {", ".join(_HOOK_STAGES)}')
    path = _path(hook, "path")
    args = tuple(_text(arg, "a hook's argument") for arg in _list(hook, "args"))
    timeout_s = min(_number(hook.get("timeout") or _HOOK_SECONDS_MAX, "timeout"), _HOOK_SECONDS_MAX)
    return Hook(stage, path, args or (path,), _variables(hook), timeout_s)


def _variables(fields: Mapping[str, Any]) -> tuple[tuple[str, str], ...]:
    variables = []
    for entry in _list(fields, "env"):
        name, equals, value = _text(entry, "an entry of env").partition("=")
        if not name or not equals:
            raise InvalidSpec(f'the entry "{name:.80}" of env does not have the form NAME=VALUE')
        variables.append((name, value))
    return tuple(variables)


def _fields(value: Any, title: str, known: Collection[str]) -> Mapping[str, Any]:
    """Returns an object. An unknown field is an error, since ignoring it might leave a device unusable."""
    if not isinstance(value, dict):
        raise InvalidSpec(f"{title} is not an object")
    # Go matches the names of fields regardless of case, so `additionalGIDs` works with other runtimes too.
    by_lowercase = {name.lower(): name for name in known}
    for name in value:
        if str(name).lower() not in by_lowercase:
            raise InvalidSpec(f'{title} has the unknown field "{name!s:.40}"')
    return {by_lowercase[name.lower()]: each for name, each in value.items()}


def _list(fields: Mapping[str, Any], name: str) -> list[Any]:
    value = fields.get(name) or []
    if not isinstance(value, list) or len(value) > _ENTRIES_MAX:
        raise InvalidSpec(f"{name} is not a list of at most {_ENTRIES_MAX} entries")
    return value


def _text(value: Any, title: str) -> str:
    """Returns a string. YAML reads an unquoted `name: 0` as a number, which is accepted too."""
    if type(value) not in (str, int) or "\0" in str(value):
        raise InvalidSpec(f"{title} is missing, or is not a string")
    return str(value)


def _path(fields: Mapping[str, Any], name: str) -> str:
    path = _text(fields.get(name), name)
    if not path.startswith("/"):
        raise InvalidSpec(f'{name} "{path:.80}" is not an absolute path')
    return posixpath.normpath(f"/{path.lstrip('/')}")


def _number(value: Any, title: str) -> int:
    if type(value) is not int or not 0 <= value <= _ID_MAX:
        raise InvalidSpec(f"{title} is not a number from 0 to {_ID_MAX}")
    return value
