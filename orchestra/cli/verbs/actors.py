"""`orchestra actors`: prints the supervision tree of a master or an agent."""

from google.protobuf.json_format import MessageToDict

from orchestra.base.errors import UsageError
from orchestra.cli.command import Command
from orchestra.cli.flags import Flag
from orchestra.cli.printing.structured import FORMATTERS
from orchestra.cli.printing.tables import plain_table
from orchestra.cli.session import Session
from orchestra.pb import api_v1_pb2 as api

_HEADER = ("ACTOR", "STATE", "MAILBOX", "RESTARTS", "LAST ERROR")


def _state(actor: api.ActorStatus) -> str:
    if not actor.running:
        return "Failed"
    if actor.keeps_crashing:
        return "Crashing"
    return "Dormant" if actor.dormant else "Running"


def _row(actor: api.ActorStatus) -> list[str]:
    name = "  " * (len(actor.ancestors) + 1) + actor.name
    return [name, _state(actor), str(actor.queue_length), str(actor.restarts), actor.last_error]


async def _fetch(session: Session) -> api.ActorsResponse:
    match "/".join(session.arguments).split("/"):
        case [""]:
            return await session.client.actors()
        case ["master" | "masters", name] if name:
            return await session.client.actors(master=name)
        case ["node" | "nodes" | "no", name] if name:
            return await session.client.actors(node=name)
    raise UsageError(f'expected master/NAME or node/NAME, got "{" ".join(session.arguments)}"')


async def _actors(session: Session) -> int:
    tree = await _fetch(session)
    if session.options.output:
        data = MessageToDict(tree, always_print_fields_with_no_presence=True)
        session.write(FORMATTERS[session.options.output](data))
        return 0
    table = plain_table(_HEADER, [[tree.process, "", "", "", ""], *map(_row, tree.actors)])
    session.write("".join(line.rstrip() + "\n" for line in table.splitlines()))
    if tree.omitted:
        session.print_line(f"and {tree.omitted} more")
    return 0


COMMANDS = (
    Command(
        name="actors",
        summary="Show the supervision tree of a master or of a node's agent, with the depth of each actor's "
        "mailbox and its restarts. A dormant actor starts when its feature is first used.",
        usage="[master/NAME | node/NAME] [options]",
        flags=(Flag("output", "The output format: json or yaml.", "o", choices=("json", "yaml")),),
        examples="""
    # The leader, with the scheduler and the controllers
    orchestra actors

    # The agent of one node
    orchestra actors node/pi-kitchen
    """,
        run=_actors,
    ),
)
