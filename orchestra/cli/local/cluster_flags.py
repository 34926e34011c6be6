"""The flags of `orchestra up` that configure the cluster itself, and the cluster that they describe.

The flags that a user has given are passed around as `ClusterFlags`: to the background process of `up -d`, in
the cluster's record, and in a file of its data directory. That file lets a later `up -d` start the same
cluster again without repeating them.
"""

import json
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Final, TypeAlias

from orchestra.base.errors import OrchestraError, UsageError
from orchestra.cli.daemons import acme_flags, network_flags
from orchestra.cli.flags import (
    IMAGES,
    INSECURE,
    NETWORK,
    NODE_EVICTION_GRACE,
    REGISTRIES,
    Flag,
    ParsedArguments,
    parse,
)
from orchestra.cli.session import Session
from orchestra.client.context_writing import write_file
from orchestra.hosts.local.addresses import DEFAULT_PORT, MASTERS_MAX
from orchestra.hosts.local.cluster import LocalCluster
from orchestra.hosts.local.records import FLAGS_FILE

# The value of each flag that was given, as on a command line, by the flag's name: {"agents": "1"}.
ClusterFlags: TypeAlias = Mapping[str, str]

_AGENTS_MAX: Final = 200
# How long pods get to exit when a cluster that keeps its data stops. A database needs this time to shut down
# cleanly. It is Docker's default, and has to stay below STOP_SECONDS of `hosts/local/cluster.py`.
_KEPT_PODS_GRACE_SECONDS: Final = 10
FLAGS: Final = (
    Flag(
        "masters",
        f"The number of masters, odd and up to {MASTERS_MAX}: three tolerate the loss of one.",
        type="int",
        default=1,
    ),
    Flag(
        "agents",
        "The number of agents, each a node with its own address. A Compose file makes the default 1.",
        type="int",
        default=3,
    ),
    Flag(
        "port",
        "The first master's port on 127.0.0.1. Further masters use the following ports. Without this "
        "flag, other ports are chosen if one is in use.",
        type="int",
        default=DEFAULT_PORT,
    ),
    Flag(
        "capacity",
        "The capacity of each node: cpu=4,memory=8Gi,pods=110 (default: that of the machine).",
    ),
    *network_flags.FLAGS,
    *acme_flags.FLAGS,
    NODE_EVICTION_GRACE,
    INSECURE,
    NETWORK,
    Flag(
        "shared-ports",
        "Run the hostNetwork pods of all nodes in this machine's network. By default only those of the first "
        "node, n1, run there. Those of each other node get a separate network namespace, if the machine "
        "allows it.",
        type="bool",
    ),
    IMAGES,
    REGISTRIES,
    Flag(
        "runtime",
        "How pods are isolated: Linux namespaces, or plain processes (host). auto prefers namespaces.",
        default="auto",
        choices=("auto", "host", "namespaces"),
    ),
)


def given_flags(session: Session) -> ClusterFlags:
    """Returns the FLAGS on a command line. The paths of files are made absolute."""
    flags = {}
    for flag in FLAGS:
        if flag.name not in session.given_flags:
            continue
        value = getattr(session.options, flag.attribute)
        if flag.type == "list":
            flags[flag.name] = ",".join(value)
        elif flag.type == "bool":
            flags[flag.name] = str(value).lower()
        elif flag.type == "duration":
            flags[flag.name] = f"{value:f}".rstrip("0").removesuffix(".") + "s"
        elif value and (flag is REGISTRIES or flag.name.endswith("-file")):
            flags[flag.name] = str(Path(value).absolute())
        else:
            flags[flag.name] = str(value)
    return flags


def as_arguments(flags: ClusterFlags) -> list[str]:
    """Returns the flags as command-line arguments."""
    return [f"--{name}={value}" for name, value in flags.items()]


def parse_flags(flags: ClusterFlags) -> ParsedArguments:
    """Returns the typed value of each of the FLAGS, given or not. Raises: UsageError."""
    return parse(FLAGS, as_arguments(flags))


def differing_flags(wanted: ClusterFlags, running: ClusterFlags) -> ClusterFlags:
    """Returns those of the wanted flags that a cluster started with `running` has another value for."""
    wanted_values = parse_flags(wanted).options
    running_values = parse_flags(running).options
    return {
        flag.name: wanted[flag.name]
        for flag in FLAGS
        if flag.name in wanted
        and getattr(wanted_values, flag.attribute) != getattr(running_values, flag.attribute)
    }


def save_flags(data_dir: Path, flags: ClusterFlags) -> None:
    """Saves the flags with which a cluster has started successfully. Raises: OSError."""
    write_file(data_dir / FLAGS_FILE, json.dumps(flags, indent=2).encode() + b"\n", is_secret=False)


def saved_flags(data_dir: Path) -> ClusterFlags:
    """Returns the flags of the last successful start in a data directory. Raises: OrchestraError."""
    path = data_dir / FLAGS_FILE
    try:
        flags = {str(name): str(value) for name, value in json.loads(path.read_bytes()).items()}
        parse_flags(flags)
    except (FileNotFoundError, NotADirectoryError):
        return {}
    except (OSError, ValueError, AttributeError, UsageError) as error:
        raise OrchestraError(
            f"{path}: cannot be read ({error}): delete it, and give the cluster's flags again"
        ) from None
    return flags


def create_cluster(
    flags: ClusterFlags, data_dir: Path | None, *, verbosity: int, report: Callable[[str], None]
) -> LocalCluster:
    """Validates the flags, and returns their cluster without starting it. Raises: UsageError.

    With a `data_dir` of None, the cluster gets a temporary one. `report` receives messages for the user.
    """
    options = parse_flags(flags).options
    if not 1 <= options.masters <= MASTERS_MAX:
        raise UsageError(f"--masters must be between 1 and {MASTERS_MAX}")
    if not 0 <= options.agents <= _AGENTS_MAX:
        raise UsageError(f"--agents must be between 0 and {_AGENTS_MAX}")
    if not 0 <= options.port <= 65536 - options.masters:
        raise UsageError(f"--port must be between 0 (any that is free) and {65536 - options.masters}")
    registries = flags.get("registries")
    if registries and not Path(registries).exists():
        raise UsageError(f"--registries: there is no file {registries}")
    return LocalCluster(
        options.agents,
        masters=options.masters,
        data_dir=data_dir,
        port=options.port,
        # If the user has chosen the port, it is an error if it is in use. Otherwise another port is taken.
        exact_port="port" in flags,
        capacity=options.capacity,
        runtime=options.runtime,
        master_flags=[
            *as_arguments({name: value for name, value in flags.items() if name == NODE_EVICTION_GRACE.name}),
            *(["--insecure"] if options.insecure else []),
            *network_flags.master_arguments(options),
            *acme_flags.master_arguments(options),
        ],
        agent_flags=[
            f"--network={options.network}",
            f"--images={options.images}",
            # Each agent keeps its containers' logs in the folder `log` of its own data directory.
            "--node-log-dir=log",
            *([f"--stop-pods-grace-period={_KEPT_PODS_GRACE_SECONDS}s"] if data_dir else []),
            *([f"--registries={registries}"] if registries else []),
        ],
        keeps_volumes=True,
        balanced=True,
        own_ports=not options.shared_ports,
        verbosity=verbosity,
        report=report,
    )
