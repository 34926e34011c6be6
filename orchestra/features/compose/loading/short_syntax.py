"""Rewrites the short forms of a Compose file as long syntax, so that files can be merged key by key.

For example, `ports: ["80:80"]` becomes a list of mappings, and `environment: [A=1]` a mapping. This runs
after interpolation. A value of the wrong type stays as it is, and `schema` reports it later. Commands and
health checks stay strings here, because a later file replaces them as a whole.
"""

from collections.abc import Callable
from functools import partial
from typing import TypeAlias

from orchestra.features.compose.loading.context import LoadContext
from orchestra.features.compose.loading.mounts import parse_device, parse_mount
from orchestra.features.compose.loading.nodes import count_copy_against_limits, rewrite
from orchestra.features.compose.loading.ports import parse_port
from orchestra.features.compose.loading.scalars import as_text
from orchestra.features.compose.project import KeyPath
from orchestra.objects.syntax.tree import Template, TreeNode

# The model's entry for one port has about this many values.
_VALUES_PER_PORT = 4

_Expansion: TypeAlias = Callable[[LoadContext, TreeNode, KeyPath], TreeNode]


def expand_short_syntax(context: LoadContext, root: TreeNode) -> TreeNode:
    """Returns a file's tree in long syntax."""
    for expand, patterns in _EXPANSIONS:
        for pattern in patterns:
            root = rewrite(context, root, pattern, partial(expand, context))
    return root


def _strings(context: LoadContext, node: TreeNode, path: KeyPath) -> list[tuple[str, TreeNode]]:
    """Returns the strings of a list with their nodes, and reports any other item."""
    strings = []
    for index, item in enumerate(node.items):
        if item.text is not None:
            strings.append((item.text, item))
            continue
        hint = 'an entry with ": " in it needs quotes' if item.is_mapping else "put it in quotes"
        context.error(item.location, f"must be a string: {hint}", (*path, index))
    return strings


def _string_as_list(context: LoadContext, node: TreeNode, path: KeyPath) -> TreeNode:
    return node if node.text is None else node.derive([node])


def _string_under(key: str, context: LoadContext, node: TreeNode, path: KeyPath) -> TreeNode:
    """Turns a string into a mapping with one key, such as `build: .` into `build: {context: .}`."""
    return node if node.text is None else node.derive({key: node})


def _pairs(context: LoadContext, node: TreeNode, path: KeyPath) -> TreeNode:
    """Turns a list of `KEY=VALUE` into a mapping. A key without "=" gets null."""
    if not node.is_list:
        return node
    members = {}
    for text, item in _strings(context, node, path):
        key, equals, value = text.partition("=")
        members[key] = item.derive(value if equals else None)
    return node.derive(members)


def _variables(context: LoadContext, node: TreeNode, path: KeyPath) -> TreeNode:
    """Like `_pairs`, for environment variables, where `NAME = value` is an error."""
    variables = _pairs(context, node, path)
    if node.is_list:
        for name, value in variables.members.items():
            if name[-1:].isspace():
                context.error(value.location, f'remove the space after the name "{name.strip()}"', path)
    return variables


def _names(settings: Template, context: LoadContext, node: TreeNode, path: KeyPath) -> TreeNode:
    """Turns a list of names into a mapping that gives each name the same settings."""
    if not node.is_list:
        return node
    return node.derive({name: item.derive(settings) for name, item in _strings(context, node, path)})


def _ports(context: LoadContext, node: TreeNode, path: KeyPath) -> TreeNode:
    if not node.is_list:
        return node
    ports = []
    for index, item in enumerate(node.items):
        if type(item.value) not in (str, int):
            ports.append(item)
            continue
        try:
            parsed = parse_port(str(item.value))
        except ValueError as error:
            context.error(item.location, str(error), (*path, index))
            continue
        context.count_against_limits(item.location, values=len(parsed) * _VALUES_PER_PORT)
        ports.extend(item.derive(port) for port in parsed)
    return node.derive(ports)


def _mount(context: LoadContext, node: TreeNode, path: KeyPath) -> TreeNode:
    if node.text is None:
        return node
    mount, unknown_options = parse_mount(node.text)
    if unknown_options:
        context.warn(node.location, f'the unknown option "{",".join(unknown_options)}" is ignored', path)
    return node.derive(mount)


def _device(context: LoadContext, node: TreeNode, path: KeyPath) -> TreeNode:
    return node if node.text is None else node.derive(parse_device(node.text))


def _gpus(context: LoadContext, node: TreeNode, path: KeyPath) -> TreeNode:
    return node.derive([{"count": "all"}]) if node.text == "all" else node


def _extra_hosts(context: LoadContext, node: TreeNode, path: KeyPath) -> TreeNode:
    """Turns every form of `extra_hosts` into a list of `HOST=ADDRESS`."""
    if not node.is_list and not node.is_mapping:
        return node
    entries: list[tuple[str, str, TreeNode]] = []
    for text, item in _strings(context, node, path):
        host, separator, addresses = text.partition("=" if "=" in text else ":")
        if not separator:
            context.error(item.location, f'"{text}" lacks an address: write HOST=ADDRESS', path)
        entries.extend((host, address, item) for address in addresses.split(","))
    for host, member in node.members.items():
        listed = member if member.is_list else member.derive([member])
        entries.extend((host, address, item) for address, item in _strings(context, listed, (*path, host)))

    hosts = []
    for host, address, item in entries:
        if not host or ":" in host or "=" in host:
            context.error(item.location, f'"{host}" is not a host name', path)
        if len(address) > 2 and address.startswith("[") and address.endswith("]"):
            address = address[1:-1]
        hosts.append(item.derive(f"{host}={address}"))
        # One long name may be repeated for many addresses.
        count_copy_against_limits(context, hosts[-1], item.location)
    return node.derive(hosts)


def _without_blanks(context: LoadContext, node: TreeNode, path: KeyPath) -> TreeNode:
    """Drops empty items, so that `dns: ${DNS:-}` means no server."""
    return node.derive([item for item in node.items if item.value != ""]) if node.is_list else node


def _boolean_as_text(context: LoadContext, node: TreeNode, path: KeyPath) -> TreeNode:
    return node.derive(as_text(node.value)) if isinstance(node.value, bool) else node


def _external(context: LoadContext, node: TreeNode, path: KeyPath) -> TreeNode:
    """Turns the obsolete `external: {name: NAME}` into `external: true` and `name: NAME`."""
    external = node.member("external")
    if not external.is_mapping:
        return node
    for key, member in external.members.items():
        if key != "name" and not key.startswith("x-"):
            context.error(member.location, 'unknown key: write "external: true"', (*path, "external", key))
    name = external.members.get("name")
    if name is not None:
        if node.members.get("name", name).value != name.value:
            raise ValueError('"name" and "external.name" differ: keep only "name"')
        node = node.with_members({"name": name})
    return node.with_members({"external": external.derive(True)})


def _in_services(*patterns: str) -> tuple[str, ...]:
    return tuple(f"services.*.{pattern}" for pattern in patterns)


_HOOKS = ("pre_start.[]", "post_start.[]", "pre_stop.[]", "develop.watch.[].exec")
_RESOURCES = ("networks.*", "volumes.*", "secrets.*", "configs.*")

# Each function, with the places where it applies. Later ones see the results of earlier ones.
_EXPANSIONS: tuple[tuple[_Expansion, tuple[str, ...]], ...] = (
    (partial(_string_under, "context"), _in_services("build")),
    (partial(_string_under, "service"), _in_services("extends")),
    (partial(_string_under, "source"), _in_services("secrets.[]", "configs.[]", "build.secrets.[]")),
    (
        _string_as_list,
        _in_services(
            "dns",
            "dns_search",
            "tmpfs",
            "env_file",
            "label_file",
            "build.no_cache_filter",
            "develop.watch.[].ignore",
            "develop.watch.[].include",
        ),
    ),
    (partial(_string_under, "path"), (*_in_services("env_file.[]"), "include.[]")),
    (_string_as_list, ("include.[].path", "include.[].env_file")),
    (_gpus, _in_services("gpus")),
    (_variables, _in_services("environment", "build.args", *(f"{hook}.environment" for hook in _HOOKS))),
    (
        _pairs,
        (
            *_in_services(
                "annotations",
                "labels",
                "sysctls",
                "build.additional_contexts",
                "build.labels",
                "build.ssh",
                "deploy.labels",
                "deploy.resources.reservations.devices.[].options",
                "gpus.[].options",
                "volumes.[].volume.labels",
            ),
            *(f"{resource}.labels" for resource in _RESOURCES),
        ),
    ),
    (partial(_names, None), _in_services("networks", "models")),
    (partial(_names, {"condition": "service_started", "required": True}), _in_services("depends_on")),
    (_ports, _in_services("ports")),
    (_mount, _in_services("volumes.[]")),
    (_device, _in_services("devices.[]")),
    (_extra_hosts, _in_services("extra_hosts", "build.extra_hosts")),
    (_without_blanks, _in_services("dns")),
    (_boolean_as_text, _in_services("build.provenance", "build.sbom")),
    (_external, _RESOURCES),
)
