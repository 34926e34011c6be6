"""Implements `orchestra member`, which lists, adds and removes masters, and transfers the leadership.

It resembles `etcdctl member`. A member is `active` if the leader has heard from it recently. In the member
list from any other master than the leader, that field is unset.
"""

import asyncio

from orchestra.base.addresses import is_loopback
from orchestra.base.errors import ApiError, NotFound, OrchestraError, Unauthorized, UsageError
from orchestra.cli.command import Command
from orchestra.cli.flags import NO_HEADERS, Flag
from orchestra.cli.printing.members import (
    COLUMNS,
    WIDE_COLUMNS,
    members_data,
    name,
    role,
    row,
    sorted_members,
    wide_row,
)
from orchestra.cli.session import Session
from orchestra.objects.names import dns_subdomain
from orchestra.pb import api_v1_pb2 as api

# How long to wait for one particular master's answer.
_MASTER_TIMEOUT_SECONDS = 2.0
_OUTPUT_FORMATS = ("json", "name", "wide", "yaml")
_OUTPUT = Flag("output", "The output format: json, yaml, name or wide.", short="o")


def _member_argument(session: Session) -> str:
    if len(session.arguments) != 1:
        raise UsageError("exactly one member, by its NAME or ID, is required")
    return session.arguments[0]


def _output_format(session: Session) -> str:
    output_format = session.options.output
    if output_format and output_format not in _OUTPUT_FORMATS:
        raise UsageError(
            f'unable to match a printer suitable for the output format "{output_format}", '
            f"allowed formats are: {','.join(_OUTPUT_FORMATS)}"
        )
    return str(output_format)


def _print_members(session: Session, response: api.MembersResponse, output_format: str) -> None:
    from orchestra.cli.printing.tables import plain_table

    members = sorted_members(response.members)
    if output_format == "name":
        session.write("".join(name(member) + "\n" for member in members))
    elif output_format in ("json", "yaml"):
        from orchestra.cli.printing.structured import FORMATTERS

        session.write(FORMATTERS[output_format](members_data(response)))
    else:
        wide = output_format == "wide"
        rows = [wide_row(member) if wide else row(member) for member in members]
        session.write(
            plain_table(WIDE_COLUMNS if wide else COLUMNS, rows, headers=not session.options.no_headers)
        )


def find_member(response: api.MembersResponse, wanted: str) -> api.ClusterMember:
    """Returns the member with this name or ID. Raises: NotFound."""
    for member in response.members:
        if wanted in (member.name, member.id):
            return member
    known = ", ".join(member.name or member.id for member in sorted_members(response.members))
    raise NotFound(f'member "{wanted}" not found (there are: {known})', kind="members", name=wanted)


async def _list(session: Session) -> int:
    session.reject_arguments()
    output_format = _output_format(session)
    _print_members(session, await fetch_members_with_health(session), output_format)
    return 0


async def fetch_members_with_health(session: Session) -> api.MembersResponse:
    """Returns the members as the leader sees them, so that `active` is set.

    If no leader answers, each member is asked directly, and counts as active if it answers. A master that is
    out of reach at another site counts as active if the session's master is connected to it.
    """
    from orchestra.objects.network.sites import is_public

    response = await session.client.members()
    leader = next((member for member in response.members if member.leader), None)
    if leader is not None and leader.HasField("active"):
        # `active` is set, so the response came from the leader itself.
        return response
    addressable = [member for member in response.members if member.api_address]
    public = {each.id for each in addressable if is_public(each.api_address.rpartition(":")[0].strip("[]"))}
    # A leader behind NAT would only cost a timeout here.
    if leader is not None and (leader.id in public or not public):
        view = await fetch_members_from(session, leader.api_address) if leader.api_address else None
        if view is not None and view.members:
            return view
    responses = await asyncio.gather(
        *(fetch_members_from(session, member.api_address) for member in addressable)
    )
    for view in filter(None, responses):
        # The master that sent `response` may have lost contact with the leader. If the leader is among the
        # masters that were just asked, use its answer.
        if any(member.leader and member.active for member in view.members):
            return view
    # If no master answers at the address that it advertises, all are behind NAT or in the mesh between sites.
    has_sites = leader is not None and (bool(public) or all(view is None for view in responses))
    for member, view in zip(addressable, responses, strict=True):
        is_at_other_site = has_sites and member.id not in public
        member.active = view is not None or (is_at_other_site and not member.unreached)
        own_entry = next((each for each in view.members if each.id == member.id), None) if view else None
        if own_entry is not None:
            # The member's own report of a problem, such as a full disk.
            member.reason = own_entry.reason
            member.problem = own_entry.problem
    return response


async def fetch_members_from(session: Session, address: str) -> api.MembersResponse | None:
    """Returns the members as the master at `address` sees them, or None if it does not answer."""
    from orchestra.client import Client

    try:
        async with Client(address, retry_seconds=0, credentials=session.credentials) as client:
            return await client.members(timeout=_MASTER_TIMEOUT_SECONDS)
    except Unauthorized:
        # This can happen if the CLI has no credentials and the master is on another machine. The refusal
        # still shows that this master is running, so it counts as an answer, with no members.
        return api.MembersResponse()
    except ApiError:
        return None


async def _add(session: Session) -> int:
    options = session.options
    output_format = _output_format(session)
    if len(session.arguments) != 1:
        raise UsageError("exactly one NAME, the new master's, is required")
    new_name = session.arguments[0]
    name_error = dns_subdomain(new_name)
    if name_error:
        raise UsageError(
            f'''a master's name takes lower case letters, digits, "-" and "."; got "{new_name}"'''
        )
    if not options.peer_addresses:
        raise UsageError("--peer-addresses is required: the new master's HOST:PORT for the other masters")
    from orchestra.aio.rpc.channel import check_address

    for address in options.peer_addresses:
        check_address(address)
    client = session.client
    response = await client.add_member(new_name, options.peer_addresses, learner=options.learner)
    if output_format:
        _print_members(session, response, output_format)
        return 0
    added = find_member(response, response.added)
    suffix = " as learner" if added.learner else ""
    session.print_line(f"Member {added.id} ({new_name}) added to cluster {response.cluster}{suffix}")
    configured_addresses = session.settings.server
    api_addresses = ",".join(m.api_address for m in response.members if m.api_address) or configured_addresses
    session.print_line(
        f"Start it with:\n  orchestra master --name {new_name} --listen HOST:PORT "
        f"--peer-listen {options.peer_addresses[0]} --join {api_addresses}"
    )
    if not all(map(is_loopback, options.peer_addresses)):
        session.print_line(
            "Unless the cluster is open, add --token with the string of: orchestra token create --role master"
        )
    return 0


async def _remove(session: Session) -> int:
    wanted = _member_argument(session)
    client = session.client
    removed = find_member(await client.members(), wanted)
    response = await client.remove_member(removed.id)
    session.print_line(f"Member {removed.id} ({removed.name}) removed from cluster {response.cluster}")
    if session.err.isatty():
        session.warn(
            "Its disk has the cluster's keys. Unless you erase it, run: "
            f"orchestra revoke master/{removed.name}"
        )
    voters = [member for member in response.members if not member.learner]
    if voters and len(voters) % 2 == 0:
        session.warn(
            f"{len(voters)} voting members are left, which tolerate no more failures than {len(voters) - 1}: "
            "add one"
        )
    return 0


async def _promote(session: Session) -> int:
    wanted = _member_argument(session)
    response = await session.client.promote_member(wanted)
    member = find_member(response, wanted)
    session.print_line(f"Member {member.id} ({member.name}) promoted in cluster {response.cluster}")
    return 0


async def _move_leader(session: Session) -> int:
    if len(session.arguments) > 1:
        raise UsageError("at most one member, by its NAME or ID, may be given")
    client = session.client
    wanted = session.arguments[0] if session.arguments else ""
    before = await client.members()
    target = find_member(before, wanted) if wanted else None
    old = next((member for member in before.members if member.leader), None)
    if target is not None and target.leader:
        session.print_line(f"Member {target.id} ({target.name}) leads already")
        return 0
    # Without a member's ID, the leadership goes to the most up-to-date master.
    response = await client.move_leader(target.id if target else "")
    new = next((member for member in response.members if role(member) == "leader"), None)
    if new is None or (old is not None and new.id == old.id):
        raise OrchestraError("the leadership has not moved: check orchestra member list, and try again")
    moved = f" from {old.id} ({old.name})" if old else ""
    session.print_line(f"Leadership transferred{moved} to {new.id} ({new.name})")
    return 0


COMMANDS = (
    Command(
        "member",
        "List and change the masters of the cluster.",
        "SUBCOMMAND [options]",
        examples="""
        # The masters, and which one leads
        orchestra member list
        # Start a fourth master on its own machine; it joins automatically
        orchestra master --name m4 --listen 10.0.0.4:7070 --peer-listen 10.0.0.4:7071 --join 10.0.0.1:7070
        # Remove a master that lost its disk; then start it with --join and an empty disk
        orchestra member remove m2
        """,
        commands=(
            Command("member add",
                    "Register a new master in advance. This is optional: a master started with --join "
                    "registers itself.",
                    "NAME --peer-addresses=HOST:PORT",
                    (Flag("learner", "Add it as a non-voting member until it has caught up.",
                          type="bool", default=True),
                     NO_HEADERS, _OUTPUT,
                     Flag("peer-addresses", "Where other masters reach the new one (HOST:PORT).",
                          type="list")),
                    "orchestra member add m4 --peer-addresses=10.0.0.4:7071", _add),
            Command("member list", "List the masters.", "", (NO_HEADERS, _OUTPUT),
                    "orchestra member list -o wide", _list),
            Command("member move-leader", "Transfer the leadership (default: to the most up-to-date master).",
                    "[NAME | ID]", (), "orchestra member move-leader m2", _move_leader),
            Command("member promote", "Promote a learner to a voting member.", "NAME | ID", (),
                    "orchestra member promote m4", _promote),
            Command("member remove", "Remove a master from the cluster permanently.", "NAME | ID", (),
                    "orchestra member remove m2", _remove),
        ),
    ),
)  # fmt: skip
