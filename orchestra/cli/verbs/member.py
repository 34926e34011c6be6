"""`orchestra member` lists, adds and removes masters, and moves the leadership."""

import asyncio

from orchestra.base.addresses import is_loopback
from orchestra.base.errors import ApiError, NotFound, OrchestraError, Unauthorized, UsageError
from orchestra.cli.command import Command
from orchestra.cli.flags import NO_HEADERS, Flag
from orchestra.cli.printing.members import COLUMNS, WIDE, data, name, ordered, role, row, wide_row
from orchestra.cli.session import Session
from orchestra.objects.names import dns_subdomain
from orchestra.pb import api_v1_pb2 as api

LEADER_SECONDS = 2.0
_FORMS = ("json", "name", "wide", "yaml")
OUTPUT = Flag("output", "json, yaml, name or wide.", "o")


def _one(session: Session) -> str:
    if len(session.words) != 1:
        raise UsageError("exactly one member, by its NAME or ID, is required")
    return session.words[0]


def _form(session: Session) -> str:
    form = session.options.output
    if form and form not in _FORMS:
        raise UsageError(
            f'unable to match a printer suitable for the output format "{form}", '
            f"allowed formats are: {','.join(_FORMS)}"
        )
    return str(form)


def _print(session: Session, answer: api.MembersResponse, form: str) -> None:
    from orchestra.cli.printing.tables import plain_table

    members = ordered(answer.members)
    if form == "name":
        session.write("".join(name(member) + "\n" for member in members))
    elif form in ("json", "yaml"):
        from orchestra.cli.printing.structured import STRUCTURED

        session.write(STRUCTURED[form](data(answer)))
    else:
        wide = form == "wide"
        rows = [wide_row(member) if wide else row(member) for member in members]
        session.write(plain_table(WIDE if wide else COLUMNS, rows, headers=not session.options.no_headers))


def find_member(answer: api.MembersResponse, wanted: str) -> api.ClusterMember:
    """The member with this name or id. Raises: NotFound."""
    for member in answer.members:
        if wanted in (member.name, member.id):
            return member
    known = ", ".join(member.name or member.id for member in ordered(answer.members))
    raise NotFound(f'member "{wanted}" not found (there are: {known})', kind="members", name=wanted)


async def _list(session: Session) -> int:
    session.take_no_words()
    form = _form(session)
    _print(session, await members_seen(session), form)
    return 0


async def members_seen(session: Session) -> api.MembersResponse:
    """The members, with `active` as the leader sees it. Without a leader each member is asked directly."""
    answer = await session.client.members()
    leader = next((member for member in answer.members if member.leader), None)
    if leader is not None:
        if leader.HasField("active"):
            return answer
        seen = await members_at(session, leader.api_address) if leader.api_address else None
        if seen is not None and seen.members:
            return seen
    reached = [member for member in answer.members if member.api_address]
    answers = await asyncio.gather(*(members_at(session, member.api_address) for member in reached))
    for seen in filter(None, answers):
        # The master that answered first may be the only one that does not know the leader.
        if any(member.leader and member.active for member in seen.members):
            return seen
    for member, seen in zip(reached, answers, strict=True):
        member.active = seen is not None
        own = next((each for each in seen.members if each.id == member.id), None) if seen else None
        if own is not None:
            member.reason = own.reason
            member.problem = own.problem
    return answer


async def members_at(session: Session, address: str) -> api.MembersResponse | None:
    """The members as one master sees them, None if it does not answer."""
    from orchestra.client import Client

    try:
        async with Client(address, retry_seconds=0, credentials=session.credentials) as client:
            return await client.members(timeout=LEADER_SECONDS)
    except Unauthorized:
        # The peer rule holds only on a master's own machine. This one runs, and says no more.
        return api.MembersResponse()
    except ApiError:
        return None


async def _add(session: Session) -> int:
    options = session.options
    form = _form(session)
    if len(session.words) != 1:
        raise UsageError("exactly one NAME, the new master's, is required")
    new = session.words[0]
    if dns_subdomain(new):
        raise UsageError(f'''a master's name takes lower case letters, digits, "-" and "."; got "{new}"''')
    if not options.peer_addresses:
        raise UsageError("--peer-addresses is required: the new master's HOST:PORT for the other masters")
    from orchestra.aio.rpc.channel import check_address

    for address in options.peer_addresses:
        check_address(address)
    client = session.client
    answer = await client.add_member(new, options.peer_addresses, learner=options.learner)
    if form:
        _print(session, answer, form)
        return 0
    added = find_member(answer, answer.added)
    session.say(f"Member {added.id} ({new}) added to cluster {answer.cluster}{' as learner' * added.learner}")
    apis = ",".join(m.api_address for m in answer.members if m.api_address) or session.settings.server
    session.say(
        f"Start it with:\n  orchestra master --name {new} --listen HOST:PORT "
        f"--peer-listen {options.peer_addresses[0]} --join {apis}"
    )
    if not all(map(is_loopback, options.peer_addresses)):
        session.say(
            "Unless the cluster is open, add --token with the string of: orchestra token create --role master"
        )
    return 0


async def _remove(session: Session) -> int:
    wanted = _one(session)
    client = session.client
    gone = find_member(await client.members(), wanted)
    answer = await client.remove_member(gone.id)
    session.say(f"Member {gone.id} ({gone.name}) removed from cluster {answer.cluster}")
    if session.err.isatty():
        session.warn(
            f"Its disk has the cluster's keys. Unless you erase it, run: orchestra revoke master/{gone.name}"
        )
    voters = [member for member in answer.members if not member.learner]
    if voters and len(voters) % 2 == 0:
        session.warn(
            f"{len(voters)} voting members are left, which tolerate no more failures than {len(voters) - 1}: "
            "add one"
        )
    return 0


async def _promote(session: Session) -> int:
    wanted = _one(session)
    answer = await session.client.promote_member(wanted)
    member = find_member(answer, wanted)
    session.say(f"Member {member.id} ({member.name}) promoted in cluster {answer.cluster}")
    return 0


async def _move_leader(session: Session) -> int:
    if len(session.words) > 1:
        raise UsageError("at most one member, by its NAME or ID, may be given")
    client = session.client
    wanted = session.words[0] if session.words else ""
    before = await client.members()
    target = find_member(before, wanted) if wanted else None
    old = next((member for member in before.members if member.leader), None)
    if target is not None and target.leader:
        session.say(f"Member {target.id} ({target.name}) leads already")
        return 0
    answer = await client.move_leader(target.id if target else "")
    new = next((member for member in answer.members if role(member) == "leader"), None)
    if new is None or (old is not None and new.id == old.id):
        raise OrchestraError("the leadership has not moved: check orchestra member list, and try again")
    moved = f" from {old.id} ({old.name})" if old else ""
    session.say(f"Leadership transferred{moved} to {new.id} ({new.name})")
    return 0


COMMANDS = (
    Command(
        "member",
        "List and change the masters of the cluster.",
        "SUBCOMMAND [options]",
        examples="""
        # The masters, and which one leads
        orchestra member list
        # Start a fourth master on its own machine; it joins by itself
        orchestra master --name m4 --listen 10.0.0.4:7070 --peer-listen 10.0.0.4:7071 --join 10.0.0.1:7070
        # Remove a master that lost its disk; then start it with --join and an empty disk
        orchestra member remove m2
        """,
        commands=(
            Command("member add", "Register a new master before it is started with --join.",
                    "NAME --peer-addresses=HOST:PORT",
                    (Flag("learner", "Add it without a vote, which it gets once it has caught up.",
                          shape="bool", default=True),
                     NO_HEADERS, OUTPUT,
                     Flag("peer-addresses", "The new master's address for the other masters.", shape="list")),
                    "orchestra member add m4 --peer-addresses=10.0.0.4:7071", _add),
            Command("member list", "List the masters.", "", (NO_HEADERS, OUTPUT),
                    "orchestra member list -o wide", _list),
            Command("member move-leader", "Transfer the leadership (default: to the most up-to-date master).",
                    "[NAME | ID]", (), "orchestra member move-leader m2", _move_leader),
            Command("member promote", "Give a learner its vote.", "NAME | ID", (),
                    "orchestra member promote m4", _promote),
            Command("member remove", "Remove a master from the cluster permanently.", "NAME | ID", (),
                    "orchestra member remove m2", _remove),
        ),
    ),
)  # fmt: skip
