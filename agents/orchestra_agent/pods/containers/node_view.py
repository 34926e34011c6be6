"""Decides which of the node's files a container sees.

- An image sees none.
- A pushed folder sees the node's programs and libraries, with the installations on the agent's PATH. Nothing
  in its image or its command adds to that. A confined pod and the proxy do not get those installations.
- A container without an image sees everything but the private paths. Of these, it sees what its manifest
  names, and the installations on its PATH.
"""

import os
import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from typing import TYPE_CHECKING, Final

from orchestra.objects.pods.isolation import is_confined
from orchestra.objects.pods.static_pods import is_ingress_proxy
from orchestra.pb import core
from orchestra_agent.pod_model.spec.environment import expand
from orchestra_agent.pods.containers import node_programs
from orchestra_agent.pods.containers.node_programs import with_symlinks
from orchestra_agent.pods.containers.private_paths import PrivatePaths, engine_sockets, find_private_paths
from orchestra_agent.runtime.contract import Root, VolumeMount
from orchestra_agent.settings import AgentSettings

if TYPE_CHECKING:
    from orchestra_agent.runtime.spawner.protocol.request_parts import ViewSettings

# An absolute path in a script or a list. A wildcard or a variable after it makes it only a prefix.
_PATH_IN_TEXT: Final = re.compile(r"""(?<![^\s=:,;'"(<>|&])/[^\s=:,;'"()<>|&*?${`]++(?![*?${])""")
# Each takes a mount.
_NAMED_PATHS_MAX: Final = 256


def with_view(
    root: Root,
    pod: core.Pod,
    container: core.Container,
    mounts: Sequence[VolumeMount],
    settings: AgentSettings,
    node_variables: Mapping[str, str],
) -> Root:
    """Adds `Root.shown` and `Root.view`. `node_variables` are the agent's own. It blocks. Raises: OSError."""
    # A mask in a Bidirectional mount would cover the node's own socket too.
    host_paths = [
        (os.path.realpath(mount.source), mount.target)
        for mount in mounts
        if mount.kind == "node" and not mount.is_bidirectional
    ]
    view: ViewSettings = {
        "base": (), "private": {}, "revealed": (), "overlaid": (),
        "volumes": [mount.target for mount in mounts],
        "host_paths": host_paths, "sockets": engine_sockets() if host_paths else {}, "landlock": None,
    }  # fmt: skip
    if root.base == "image":
        return replace(root, view=view)
    private = find_private_paths(settings, container.workingDir if root.base != "programs" else "")
    view["private"] = private.stamps()
    if is_confined(pod) or is_ingress_proxy(pod):
        view["base"] = shown = node_programs.visible_paths()
        return replace(root, shown=shown, view=view)
    if root.base == "programs":
        root = replace(root, shown=node_programs.system_paths())
        view["base"] = root.shown
        found = node_programs.installations(
            node_variables["PATH"].split(":"), private.homes, with_scripts=False
        )
        revealed = _without_private(found, private)
    else:
        view["base"] = ("/",)
        named, revealed = revealed_paths(container, private, node_variables)
        revealed |= named
        view["overlaid"] = sorted(named)
    revealed.update(each for path in node_programs.own_paths() for each in with_symlinks(path))
    view["revealed"] = sorted(revealed)
    return replace(root, view=view)


def revealed_paths(
    container: core.Container, private: PrivatePaths, node_variables: Mapping[str, str]
) -> tuple[set[str], set[str]]:
    """Returns the named paths and the installations that a container sees even below a private path."""
    variables = dict(node_variables)
    values = []
    for entry in container.env:
        if not entry.HasField("valueFrom"):
            variables[entry.name] = expand(entry.value, variables)
            values += [] if entry.name in ("PATH", "HOME") else [variables[entry.name]]
    words = [*values, *(expand(word, variables) for word in _command_words(container))]
    exact, mentioned = named_paths(words)
    # A script that merely mentions ~/.aws/credentials does not get it, but ~/.venv/bin/python is a program.
    plain = [path for path in mentioned if "/." not in path]
    found = node_programs.installations(
        variables.get("PATH", "").split(":"), private.homes, with_scripts=True
    )
    found |= node_programs.installations_of((*exact, *mentioned), private.homes)
    found.update(node_programs.editable_packages(list(found)))
    named = _without_private((each for path in (*exact, *plain) for each in with_symlinks(path)), private)
    # A file of the state must be named exactly: a symlink's owner could lead another path there.
    named.update(path for path in exact if os.path.isfile(path) and os.path.realpath(path) == path)
    if container.workingDir:
        # Only this way of naming a home reveals all of it.
        steps = with_symlinks(container.workingDir)
        named |= _without_state(steps, private) - {"/home"}
    return named, _without_private(found, private)


def _without_private(paths: Iterable[str], private: PrivatePaths) -> set[str]:
    """Omits whole homes, and all of the state. A symlink reveals nothing by itself."""
    return {
        path
        for path in _without_state(paths, private) - private.homes
        if os.path.dirname(path) != "/home" or os.path.islink(path)
    }


def _without_state(paths: Iterable[str], private: PrivatePaths) -> set[str]:
    state = tuple(f"{each}/" for each in private.state)
    return {path for path in paths if not f"{path}/".startswith(state)}


def _command_words(container: core.Container) -> Iterator[str]:
    yield from container.command
    yield from container.args
    for probe in (container.startupProbe, container.livenessProbe, container.readinessProbe):
        yield from probe.handler.exec.command
    for hook in (container.lifecycle.postStart, container.lifecycle.preStop):
        yield from hook.exec.command


def named_paths(words: Iterable[str]) -> tuple[list[str], list[str]]:
    """Returns the paths that are a whole word or a flag's value, and all that the words mention."""
    exact: dict[str, None] = {}
    mentioned: dict[str, None] = {}
    for word in words:
        value = word.partition("=")[2] if word.startswith("-") else word
        if value.startswith("/") and "\0" not in value:
            exact[os.path.normpath(value)] = None
        mentioned.update(dict.fromkeys(map(os.path.normpath, _PATH_IN_TEXT.findall(word))))
    return list(exact)[:_NAMED_PATHS_MAX], list(mentioned)[:_NAMED_PATHS_MAX]
