"""Implements `orchestra mesh request`, `invite` and `accept`, for a machine that can reach no master.

Such a machine, for example a VM whose masters are all behind a home router, has to be in the mesh before its
agent can join. `request` and `accept` run on that machine and need no cluster, and an administrator runs
`invite`. `orchestra fleet` runs the same commands over SSH.
"""

import os
import shlex
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from ipaddress import ip_address
from pathlib import Path
from typing import Final

from orchestra.base.errors import OrchestraError, UsageError
from orchestra.cli.command import Command
from orchestra.cli.flags import Flag
from orchestra.cli.invocation import OK
from orchestra.cli.session import Session
from orchestra.cli.standard_output import make_private
from orchestra.hosts.services.layout import AGENT, DATA_DIRS
from orchestra.objects.network import sites

# An address in a range for documentation, which only a default route leads to. Nothing is sent to it.
_OUTSIDE: Final = ("192.0.2.255:9", "[2001:db8::1]:9")


def _text_argument(session: Session, name: str) -> str:
    """Returns the command's only argument, or its standard input if that argument is "-"."""
    from orchestra.features.mesh.model.invitations import BYTES_MAX
    from orchestra.objects.syntax.encodings import decode_file

    text = session.single_argument(name)
    return decode_file(sys.stdin.buffer.read(BYTES_MAX), "standard input") if text == "-" else text


@contextmanager
def _explain_errors(data_dir: Path) -> Iterator[None]:
    try:
        yield
    except PermissionError:
        raise OrchestraError(f"cannot write to {data_dir}: run this with sudo") from None
    except OSError as error:
        raise OrchestraError(f"{data_dir}: {error.strerror or error}") from None


def _request(session: Session) -> int:
    from orchestra.features.mesh.model.invitations import request_text
    from orchestra.objects.names import dns_subdomain
    from orchestra.pb.sites_v1_pb2 import InviteRequest
    from orchestra_agent.features.mesh import keys
    from orchestra_agent.node import uplink
    from orchestra_agent.node.address import is_assigned, source_address
    from orchestra_agent.node.data_dir import DATA_DIR_MODE

    session.reject_arguments()
    options = session.options
    name = options.name or os.uname().nodename.split(".")[0].lower()
    if dns_subdomain(name):
        raise UsageError(
            f'"{name}" cannot be the name of a node: give --name with lower-case letters, digits and hyphens'
        )
    address = options.address or source_address(_OUTSIDE)
    if not address:
        raise OrchestraError("this machine has no default route: connect it, or give --address")
    try:
        is_own = is_assigned(str(ip_address(address)))
    except ValueError:
        is_own = False
    if not is_own:
        raise UsageError(f'--address takes an IP address of this machine, got "{address}"')
    try:
        public_address = sites.parse_endpoint(options.public_address) if options.public_address else ""
    except ValueError:
        raise UsageError(
            f'--public-address takes {sites.ENDPOINT_SYNTAX}, got "{options.public_address}"'
        ) from None
    data_dir = Path(options.data_dir)
    with _explain_errors(data_dir):
        data_dir.mkdir(mode=DATA_DIR_MODE, parents=True, exist_ok=True)
        described = uplink.describe(address, public_address)
        described.mesh_keys = keys.load_or_create(data_dir).public.SerializeToString()
    session.print_line(request_text(InviteRequest(name=name, uplink=described)))
    session.hint("Next, on an administrator's computer: orchestra mesh invite LINE")
    return OK


async def _invite(session: Session) -> int:
    from orchestra.features.mesh.model.invitations import invitation_text, parse_request

    request = parse_request(_text_argument(session, "REQUEST"))
    if session.options.ttl < 1:
        raise UsageError("--ttl must be at least 1s, such as 24h")
    invitation = await session.client.invite_to_mesh(
        request.name, request.uplink, site=session.options.site, ttl_seconds=int(session.options.ttl)
    )
    make_private(session.out)
    session.print_line(invitation_text(invitation))
    if not any(member.endpoints for member in invitation.members):
        session.warn(
            "warning: no member has a public address, so the sites may not find each other: give one "
            "--public-address"
        )
    session.hint(f"Next, on {request.name}: sudo orchestra mesh accept LINE")
    return OK


def _accept(session: Session) -> int:
    from orchestra.features.mesh.model.invitations import parse_invitation
    from orchestra_agent.features.mesh import files, keys

    invitation = parse_invitation(_text_argument(session, "INVITATION"))
    data_dir = Path(session.options.data_dir)
    with _explain_errors(data_dir):
        own = None
        if (data_dir / files.FOLDER).exists():
            key = keys.load_or_create(data_dir).public.current
            own = next(
                (each for each in invitation.members if key in (each.keys.current, each.keys.next)), None
            )
        if own is None:
            raise OrchestraError(
                f"the invitation is not for the keys in {data_dir}: run `orchestra mesh request` on this "
                "machine, with the agent's --data-dir"
            )
        files.save_invitation(data_dir, invitation)
    session.print_line(f'The agent will connect to the mesh as "{own.name}" when it starts.')
    flags = ["--name", own.name]
    if own.endpoints and own.endpoints[0] != sites.parse_endpoint(own.local_address):
        flags += ["--set", f"agent.public-address={own.endpoints[0]}"]
    session.hint(
        "If it has joined before, restart it. Otherwise, with the string of `orchestra token create`:\n"
        f"  sudo orchestra install {shlex.join(flags)} --join STRING"
    )
    return OK


_DATA_DIR: Final = Flag("data-dir", "The agent's data directory.", default=DATA_DIRS[AGENT])

ACCEPT: Final = Command(
    "mesh accept",
    "Save an invitation on the invited machine. Its agent then reaches the masters through the mesh.",
    "INVITATION | - [options]",
    (_DATA_DIR,),
    "sudo orchestra mesh accept orchestra-invitation.eJx...",
    run_standalone=_accept,
)
INVITE: Final = Command(
    "mesh invite",
    "Add a machine that can reach no master to the mesh, and print its invitation.",
    "REQUEST | - [options]",
    (
        Flag("site", "The machine's site (default: the masters choose it)."),
        Flag("ttl", "How long the machine may take to join.", type="duration", default=86400.0),
    ),
    "ssh root@vm orchestra mesh request | orchestra mesh invite - | ssh root@vm orchestra mesh accept -",
    _invite,
)
REQUEST: Final = Command(
    "mesh request",
    "On a machine that can reach no master: create its WireGuard keys, and print a request to be invited.",
    "[options]",
    (
        Flag("name", "The node's name (default: the machine's host name)."),
        _DATA_DIR,
        Flag("address", "The machine's own IP address (default: that of its default route)."),
        Flag(
            "public-address",
            "The IP address or DNS name at which other sites reach a machine behind NAT (HOST or HOST:PORT).",
        ),
    ),
    "sudo orchestra mesh request --public-address 203.0.113.5",
    run_standalone=_request,
)
