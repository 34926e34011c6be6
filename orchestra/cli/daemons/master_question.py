"""Asks before a master that is started on a terminal takes the cluster's Secrets to another site."""

import sys
from collections.abc import Iterable, Sequence
from ipaddress import ip_address

from orchestra.base.addresses import host_and_port, is_loopback
from orchestra.base.errors import OrchestraError
from orchestra.cli.session import Session
from orchestra.master.membership.bootstrap import has_run
from orchestra.master.networking.machine_networks import uplink_networks
from orchestra.master.settings import MasterSettings
from orchestra.objects.network.ranges import Network
from orchestra.objects.network.sites import is_public
from orchestra.objects.validation.addresses import ip_problem


def is_on_own_lan(masters: Sequence[str], networks: Iterable[Network]) -> bool:
    """Whether one of these HOST:PORT is on this machine, or has a private address in its `networks`."""
    hosts = (host_and_port(each)[0] for each in masters)
    private = [ip_address(host) for host in hosts if not ip_problem(host) and not is_public(host)]
    return any(map(is_loopback, masters)) or any(ip in network for network in networks for ip in private)


def confirm_join(session: Session, settings: MasterSettings) -> None:
    """Raises OrchestraError if the user declines."""
    if has_run(settings.data_dir) or is_on_own_lan(settings.join, uplink_networks()):
        return
    session.write(
        "No master is on this machine's private network, so it may be at another site. As a master, it gets "
        "every Secret and key of the cluster.\nGo on? [y/N] "
    )
    if sys.stdin.readline().strip().lower() not in ("y", "yes"):
        raise OrchestraError("nothing is changed: `orchestra agent --join` makes this machine only a node")
