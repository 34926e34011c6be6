"""Merges an image's configuration with a container's spec, which overrides it as in Kubernetes.

Two things are specific to Orchestra: a pushed folder contains only /app, and uses the node's programs and
libraries; and the agent can tell a program where to listen, through the variables HOST and PORT.
"""

import re
from collections.abc import Mapping
from typing import Final

from orchestra.images.oci import labels
from orchestra.objects.pods.signals import SIGNALS
from orchestra.pb import core
from orchestra_agent.images.contract import ImageConfig, UnpackedImage, is_pushed_folder

_SIGNAL_MAX: Final = 64


def image_variables(image: UnpackedImage, node_variables: Mapping[str, str]) -> dict[str, str]:
    """Returns the environment that a container of this image starts from, before its spec's `env` is added.

    `node_variables` is the environment for programs that are installed on the node. A pushed folder runs such
    programs, so it gets these variables as its defaults. Any other image gets only a default PATH.
    """
    # Malformed entries are skipped: those without a name, without "=", or with a zero byte.
    from_image = dict(
        entry.split("=", 1) for entry in image.config.env if "=" in entry[1:] and "\0" not in entry
    )
    defaults = node_variables if is_pushed_folder(image) else {"PATH": labels.DEFAULT_PATH}
    return {**defaults, **from_image}


def kept_variables(image: UnpackedImage, variables: Mapping[str, str]) -> Mapping[str, str]:
    """Returns the image's variables that may override the HOSTNAME, HOST and PORT that the agent generates.

    `variables` is the result of `image_variables`. For most images it is returned unchanged, because an image
    may set HOSTNAME=0.0.0.0, for example, as the address to listen on. If `orchestra push` has built the
    image, the result is empty: its program expects the generated values, whatever its base image sets.
    """
    is_pushed = is_pushed_folder(image) or image.config.labels.get(labels.BUILT_BY) == labels.PUSH
    return {} if is_pushed else variables


def expects_port_variables(container: core.Container, config: ImageConfig) -> bool:
    """Returns whether a container's program may be written to read the variables HOST and PORT.

    That is assumed if the container's spec refers to them or sets `command`, or if `orchestra push` has built
    the image. Other programs should not get them: one might read HOST as the database to connect to.
    """
    texts = (*container.args, *(entry.value for entry in container.env))
    is_named = any("$(PORT" in text or "$(HOST" in text.replace("$(HOSTNAME)", "") for text in texts)
    return is_named or bool(container.command) or config.labels.get(labels.BUILT_BY) == labels.PUSH


def listening_address(container: core.Container, pod_address: str) -> str:
    """Returns the default value of HOST for a container whose pod has its own IP address.

    If the container's spec mentions HOST, the program may advertise the value to other pods, so it is the
    pod's address. Otherwise it is the wildcard address, so that a server that binds to $HOST also answers on
    localhost.
    """
    texts = (*container.command, *container.args, *(entry.value for entry in container.env))
    if any(re.search(r"\bHOST\b", text) for text in texts):
        return pod_address
    return "::" if ":" in pod_address else "0.0.0.0"


def with_image_command(container: core.Container, config: ImageConfig, words: list[str]) -> list[str]:
    """Returns a container's full command line, given `words`, the command and args from its spec.

    A command replaces the image's Entrypoint and Cmd. Args alone replace only its Cmd.
    """
    # `ENTRYPOINT [""]` clears the Entrypoint of a base image.
    entrypoint = () if list(config.entrypoint) == [""] else config.entrypoint
    return words if container.command else [*entrypoint, *(words or config.cmd)]


def stop_signal(container: core.Container, config: ImageConfig) -> int:
    """Returns the image's stop signal number, or 0 if it is unset, invalid or overridden by the container."""
    name = "" if container.lifecycle.stopSignal else config.stop_signal.upper()
    numbers = {str(number): number for number in range(1, _SIGNAL_MAX + 1)}
    return numbers.get(name) or SIGNALS.get(f"SIG{name.removeprefix('SIG')}", 0)
