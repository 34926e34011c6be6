"""Finds the addresses at which this machine reaches the masters, for what outlives a command's client."""

import contextlib

from orchestra.aio.rpc.channel import check_address
from orchestra.base.addresses import is_loopback
from orchestra.base.errors import Forbidden, NotSupported, UsageError
from orchestra.cli.session import Session


async def masters_of(session: Session) -> list[str]:
    """Returns the addresses that are named, and if that is only one, those of the other masters too."""
    named = [
        check_address(each.strip()) for each in session.options.master or session.settings.server.split(",")
    ]
    found = [each for each in named if not each.startswith("unix:")]
    if len(found) < 2 and not session.options.master:
        # Most users may not list the masters, and those on etcd are no members.
        with contextlib.suppress(Forbidden, NotSupported):
            members = [each.api_address for each in (await session.client.members()).members]
            if len(members) > 1 or not found:
                is_here = all(map(is_loopback, named))
                reached = [each for each in members if each and (is_here or not is_loopback(each))]
                found += [each for each in reached if not each.startswith("unix:")]
    if not found:
        raise UsageError(
            "Browsers and Kubernetes' clients need a TCP port: name a master's with --master HOST:PORT"
        )
    return list(dict.fromkeys(found))
