"""Defines `orchestra chaos`, which injects faults into a running cluster and measures their effect."""

from functools import partial
from typing import Final

from orchestra.cli.command import Command
from orchestra.cli.flags import ALL_NAMESPACES, NO_HEADERS, Flag
from orchestra.features.chaos.commands import injecting, runs
from orchestra.features.chaos.engine.scenario import FAULT_SECONDS_DEFAULT
from orchestra.features.chaos.engine.turns import Settings

_OUTPUT: Final = Flag("output", "The output format: json.", "o", choices=("", "json"))
_YES: Final = Flag("yes", "Do not ask before a fault on real machines.", "y", "bool")
_ALLOW_QUORUM_LOSS: Final = Flag(
    "allow-quorum-loss", "Allow a fault that leaves the masters without a majority.", type="bool"
)
_ALLOW_DATA_LOSS: Final = Flag(
    "allow-data-loss", "Allow a fault that may cause a failover which loses writes.", type="bool"
)
_PEERS: Final = Flag(
    "peers", "The nodes and masters at the other end. By default, all machines and all clients.", type="list"
)
_SPARE_MASTER: Final = Flag("spare-master", "Keep a master on the node's machine connected.", type="bool")
_REHEARSAL: Final = Settings()


def _fault_command(action: str, summary: str, example: str, *flags: Flag) -> Command:
    return Command(
        f"chaos {action}",
        summary,
        "NAME | node/NAME | master/NAME | leader | random-node | random-master | TYPE/NAME [options]",
        (
            Flag("for", "How long the fault lasts.", type="duration", default=FAULT_SECONDS_DEFAULT),
            Flag("detach", "Return once the fault has taken effect. It still ends by itself.", "d", "bool"),
            _ALLOW_DATA_LOSS,
            _ALLOW_QUORUM_LOSS,
            _OUTPUT,
            _YES,
            *flags,
        ),
        example,
        partial(injecting.inject, action),
    )


_FAULT_COMMANDS: Final = (
    _fault_command(
        "kill",
        "Kill a master or a node's agent, and start it again later. Pods keep running.",
        """
        # Force an election
        orchestra chaos kill leader --for=10s
        """,
    ),
    _fault_command(
        "freeze",
        "Suspend a master, or a node's agent and pods. Their connections stay open.",
        """
        # Freeze a node that runs a pod of this Deployment
        orchestra chaos freeze deployment/web
        """,
    ),
    _fault_command(
        "power-off",
        "Cut a machine's power. A real machine only imitates that.",
        """
        # Take a node away for two minutes
        orchestra chaos power-off n2 --for=2m
        """,
        _SPARE_MASTER,
    ),
    _fault_command(
        "partition",
        "Block the packets between a machine and its peers.",
        """
        # Drop what n1 sends to n2
        orchestra chaos partition n1 --peers=n2 --one-way=out
        """,
        _PEERS,
        _SPARE_MASTER,
        Flag(
            "one-way",
            "Block only the packets to the target (in), or only those from it (out).",
            choices=("", "in", "out"),
        ),
        Flag("reject", "Answer packets with an error, instead of dropping them silently.", type="bool"),
    ),
    _fault_command(
        "delay",
        "Delay the packets that a machine sends to its peers.",
        """
        # A slow link for a minute
        orchestra chaos delay n2 --by=300ms --for=1m
        """,
        _PEERS,
        _SPARE_MASTER,
        Flag("by", "How much longer each packet takes.", type="duration", default=0.2),
    ),
    _fault_command(
        "loss",
        "Drop a share of the packets that a machine sends to its peers.",
        """
        # A bad link between two nodes
        orchestra chaos loss n2 --rate=30% --peers=n3
        """,
        _PEERS,
        _SPARE_MASTER,
        Flag("rate", "The percentage of packets to drop.", default="20%"),
    ),
)

COMMANDS = (
    Command(
        "chaos",
        "Inject faults, and see whether your applications survive them. Every fault ends by itself at its "
        "deadline.",
        "COMMAND [options]",
        examples="""
        # Take each node away in turn, and see what would fix each outage
        orchestra chaos rehearse

        # Cut a node off for a minute
        orchestra chaos partition n2 --for=1m
        """,
        commands=(
            Command(
                "chaos rehearse",
                "Take each node away in turn, and report each application's outages and weaknesses.",
                flags=(
                    ALL_NAMESPACES,
                    Flag("nodes", "The nodes to take away. By default, all.", type="list"),
                    Flag(
                        "max-gap",
                        "The longest outage with which an application passes.",
                        type="duration",
                        default=_REHEARSAL.max_gap,
                    ),
                    Flag(
                        "for",
                        "The longest time for which a node stays away. It returns sooner if nothing changes.",
                        type="duration",
                        default=_REHEARSAL.away_max,
                    ),
                    Flag(
                        "recovery",
                        "How long everything may take to recover after a node's return.",
                        type="duration",
                        default=_REHEARSAL.recovery_max,
                    ),
                    _ALLOW_DATA_LOSS,
                    _OUTPUT,
                    _YES,
                ),
                examples="""
                # Exit with status 1 if an application of any namespace is down for more than 10 seconds
                orchestra chaos rehearse -A --max-gap=10s
                """,
                run=runs.rehearse,
            ),
            Command(
                "chaos run",
                "Run a scenario file. The exit status is 1 if an expectation fails.",
                "FILE [options]",
                (
                    Flag("seed", "The seed of random choices, in place of the file's.", type="int", bits=64),
                    _ALLOW_DATA_LOSS,
                    _ALLOW_QUORUM_LOSS,
                    _OUTPUT,
                    _YES,
                ),
                """
                # Repeat the choices of an earlier run
                orchestra chaos run examples/chaos-scenario.yaml --seed=4711
                """,
                runs.run,
            ),
            *_FAULT_COMMANDS,
            Command(
                "chaos list",
                "List active and recently ended faults.",
                flags=(NO_HEADERS, _OUTPUT),
                run=injecting.list_faults,
            ),
            Command(
                "chaos undo",
                "End faults before their deadlines.",
                "ID... | --all [options]",
                (Flag("all", "End all active faults.", type="bool"), _OUTPUT),
                run=injecting.undo,
            ),
        ),
    ),
)
