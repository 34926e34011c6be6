"""Merges what an image says with a container's manifest, which overrides it as in Kubernetes."""

from collections.abc import Mapping
from typing import Final

from orchestra.images.oci import labels
from orchestra.objects.pods.signals import SIGNALS
from orchestra.pb import core
from orchestra_agent.images.contract import Image, ImageConfig

_PATH: Final = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
_SIGNAL_MAX: Final = 64


def stands_on_node(image: Image) -> bool:
    """Whether the image has only /app, and takes all else from the node.

    Only the masters' images can: no label of a stranger's image may show it the node's files.
    """
    first, slash, _ = image.id.partition("@")[0].partition("/")
    has_host = bool(slash) and ("." in first or ":" in first or first == "localhost")
    return image.config.labels.get(labels.BASE) == labels.NODE and not has_host


def image_variables(image: Image, of_node: Mapping[str, str]) -> dict[str, str]:
    """The variables that all others override. of_node: those of containers without an image."""
    own = dict(entry.split("=", 1) for entry in image.config.env if "=" in entry[1:] and "\0" not in entry)
    return {**(of_node if stands_on_node(image) else {"PATH": _PATH}), **own}


def expects_port_variables(container: core.Container, config: ImageConfig) -> bool:
    """Whether the program may be written for HOST and PORT. To others they may mean a database."""
    texts = (*container.args, *(entry.value for entry in container.env))
    is_named = any("$(PORT" in text or "$(HOST" in text.replace("$(HOSTNAME)", "") for text in texts)
    return is_named or bool(container.command) or config.labels.get(labels.BUILT_BY) == labels.PUSH


def with_image_command(container: core.Container, config: ImageConfig, words: list[str]) -> list[str]:
    """words: the manifest's command and args. A command replaces the image's Entrypoint and Cmd."""
    return words if container.command else [*config.entrypoint, *(words or config.cmd)]


def stop_signal(container: core.Container, config: ImageConfig) -> int:
    """The image's stop signal; 0 if the manifest has one, or the image has none that exists."""
    name = "" if container.lifecycle.stopSignal else config.stop_signal.upper()
    numbers = {str(number): number for number in range(1, _SIGNAL_MAX + 1)}
    return numbers.get(name) or SIGNALS.get(f"SIG{name.removeprefix('SIG')}", 0)
