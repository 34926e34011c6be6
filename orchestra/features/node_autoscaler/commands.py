"""The flags of `orchestra master` for the node autoscaler."""

import os
from pathlib import Path
from typing import TYPE_CHECKING, Any

from orchestra.base.errors import UsageError
from orchestra.cli.flags import Flag

if TYPE_CHECKING:
    from orchestra.features.node_autoscaler.shapes import NodeAutoscalerSettings

FLAGS = (
    Flag(
        "node-provider", "The command that adds and removes nodes on demand. It reads JSON on standard input."
    ),
    Flag("node-shapes", "The YAML file with the shapes of the nodes that --node-provider can add."),
    Flag(
        "node-idle-time",
        "How long all pods of a node must fit on other nodes before that node is drained and "
        "removed. It applies only to shapes with `removable: true` in --node-shapes.",
        type="duration",
        default=600.0,
    ),
    Flag(
        "node-provider-timeout",
        "The time limit for each of these: a run of --node-provider, the joining of a requested node, and "
        "the drain of a node that is to be removed.",
        type="duration",
        default=900.0,
    ),
)


def autoscaler_settings(options: Any) -> "NodeAutoscalerSettings | None":
    """Returns the settings of the node autoscaler, or None if it is off. Raises: UsageError."""
    if not options.node_provider and not options.node_shapes:
        return None
    if not options.node_provider or not options.node_shapes:
        raise UsageError("--node-provider and --node-shapes need each other")
    if options.node_provider_timeout < 1:
        raise UsageError("--node-provider-timeout must be at least 1s, such as 15m")
    import shlex
    import shutil

    from orchestra.features.node_autoscaler.shapes import NodeAutoscalerSettings, parse_shapes
    from orchestra.objects.syntax.encodings import decode_file

    try:
        name, *arguments = shlex.split(options.node_provider) or [""]
    except ValueError as error:
        raise UsageError(f"--node-provider: {error}") from None
    if (program := shutil.which(name)) is None:
        raise UsageError(f'--node-provider: "{name}" is not a program that this user can run')
    try:
        shapes = parse_shapes(decode_file(Path(options.node_shapes).read_bytes(), options.node_shapes))
    except OSError as error:
        raise UsageError(f"--node-shapes: cannot read {options.node_shapes}: {error.strerror}") from None
    except ValueError as error:
        raise UsageError(f"--node-shapes: {options.node_shapes}: {error}") from None
    command = os.path.abspath(program), *arguments
    return NodeAutoscalerSettings(command, shapes, options.node_idle_time, options.node_provider_timeout)
