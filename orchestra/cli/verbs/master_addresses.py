"""Finds the TCP addresses of a cluster's masters, as seen from this machine.

kubectl and browsers cannot use a Unix socket, and should be able to fail over to another master.
"""

import contextlib

from orchestra.aio.rpc.channel import check_address
from orchestra.base.addresses import is_loopback
from orchestra.base.errors import Forbidden, NotSupported, UsageError
from orchestra.cli.session import Session


async def reachable_master_addresses(session: Session) -> list[str]:
    """Returns the TCP addresses given with --master, or else those in the user's configuration.

    If the configuration has none, the addresses that the masters advertise are used. If it has only one, they
    are added to it, provided that the cluster has several masters.
    Raises: UsageError if there is no TCP address at all.
    """
    configured = [
        check_address(each.strip()) for each in session.options.master or session.settings.server.split(",")
    ]
    addresses = [each for each in configured if not each.startswith("unix:")]
    if len(addresses) < 2 and not session.options.master:
        # `members` raises Forbidden for most users, and NotSupported if the store is an external etcd.
        with contextlib.suppress(Forbidden, NotSupported):
            advertised = [each.api_address for each in (await session.client.members()).members]
            if len(advertised) > 1 or not addresses:
                # A remote master's loopback address is useless here. `is_loopback` is also true of unix:PATH.
                is_local_cluster = all(map(is_loopback, configured))
                reachable = [
                    each for each in advertised if each and (is_local_cluster or not is_loopback(each))
                ]
                addresses += [each for each in reachable if not each.startswith("unix:")]
    if not addresses:
        raise UsageError(
            "Browsers and Kubernetes' clients need a TCP port: name a master's with --master HOST:PORT"
        )
    return list(dict.fromkeys(addresses))
