"""The flags and the help texts of `orchestra install` and `orchestra uninstall`.

`orchestra.cli.install` implements both commands. It is imported only when one of them runs, because it needs
Linux, and `--help` works everywhere.
"""

from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING

from orchestra.cli.command import Command
from orchestra.cli.flags import Flag
from orchestra.cli.session import Session

if TYPE_CHECKING:
    from orchestra.hosts.fleet.features import FleetFeatures


def _run(features: Callable[[], "FleetFeatures"], session: Session, *, installs: bool) -> int:
    import asyncio

    from orchestra.cli.install.commands import install, uninstall

    return asyncio.run((install if installs else uninstall)(features(), session))


_TIMEOUT = Flag("timeout", "How long each step may take.", type="duration", default=300.0)


_INSTALL = Command(
    name="install",
    summary="Make this machine a cluster that starts at each boot, or join it to one. It needs root.\n"
    "Running it again repairs the installation, and keeps its settings and its data.",
    flags=(
        Flag(
            "join",
            "Join the cluster of this string from `orchestra token create`, as a node or as a master, "
            "whichever the string is for (default: $ORCHESTRA_JOIN).",
        ),
        Flag("name", "The node's name (default: the machine's host name)."),
        Flag(
            "address",
            "The fixed IP address at which other machines reach this one (default: this machine's "
            "address on its default route. If that address changes, Orchestra switches to the new one).",
        ),
        Flag(
            "set",
            "Set a flag of this machine's master or agent: master.FLAG=VALUE or agent.FLAG=VALUE. An "
            "empty value removes the flag. It may be repeated.",
            type="array",
        ),
        Flag(
            "yes",
            "Install what the machine lacks, fix its problems, and join as a master at another site, "
            "without asking.",
            "y",
            "bool",
        ),
        Flag(
            "upgrade",
            "Replace the installed Orchestra with the one that runs this command. Pods keep running.",
            type="bool",
        ),
        Flag(
            "settle",
            "How long a restarted master must run without a crash to count as healthy.",
            type="duration",
            default=10.0,
        ),
        _TIMEOUT,
    ),
    examples="""
    # A cluster of one machine
    sudo orchestra install
    # On a further machine, with the string that the first one has printed
    sudo orchestra install --join "$STRING"
    # Change a setting
    sudo orchestra install --set agent.labels=place=kitchen
    """,
)
_UNINSTALL = Command(
    name="uninstall",
    summary="Remove Orchestra from this machine, with its pods, system services and contexts. "
    "It needs root.\n"
    "Persistent volumes are kept, and the next `orchestra install` finds them.",
    flags=(
        Flag(
            "delete-data",
            "Also delete the persistent volumes in the agent's data directory.",
            type="bool",
        ),
        Flag("yes", "Do not ask for confirmation.", "y", "bool"),
        Flag(
            "force",
            "Go on even if this is the only master of other nodes, if the master does not answer, or if "
            "pods or volumes cannot move to other nodes.",
            type="bool",
        ),
        Flag(
            "only-contexts",
            "Remove only the contexts and kubeconfig entries that `orchestra install` has written.",
            type="bool",
        ),
        _TIMEOUT,
    ),
    examples="""
    # Remove everything but the volumes
    sudo orchestra uninstall
    # Remove those too
    sudo orchestra uninstall --delete-data
    """,
)


def commands(features: Callable[[], "FleetFeatures"]) -> tuple[Command, ...]:
    return (
        _INSTALL._replace(run_standalone=partial(_run, features, installs=True)),
        _UNINSTALL._replace(run_standalone=partial(_run, features, installs=False)),
    )
