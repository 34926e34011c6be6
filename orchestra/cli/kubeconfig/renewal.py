"""Updates a user's kubeconfig when `orchestra up` or `orchestra fleet` creates or removes a cluster.

When a cluster is removed permanently, its entries are removed too. If a new cluster replaces one whose
entries still exist, they get the new CA certificate and credentials. Only entries that `orchestra config
kubeconfig` has written are touched. Failures do not stop the command: they are shown to the user through
`report`.
"""

import base64
import contextlib
import os
import socket
from collections.abc import Callable, Iterator, Sequence
from typing import TYPE_CHECKING, Final, NamedTuple

from orchestra.base.addresses import host_and_port, is_loopback
from orchestra.base.errors import OrchestraError
from orchestra.cli.kubeconfig.files import (
    Entries,
    current_context,
    merge_into,
    read_orchestra_entries,
    remove_from,
)
from orchestra.cli.kubeconfig.locations import default_path, paths_with_orchestra_entries
from orchestra.cli.kubeconfig.profiles import delete_profile, saved_profiles
from orchestra.client.credentials import Credentials
from orchestra.security.auth.model import UNSECURED

if TYPE_CHECKING:
    from orchestra.client import Client

Reporter = Callable[[str], None]

_PEM_END: Final = b"-----END CERTIFICATE-----"
_CONNECT_SECONDS: Final = 1.0


class KnownCluster(NamedTuple):
    """A cluster whose entries are to be renewed or removed."""

    # The addresses of its masters.
    masters: Sequence[str]
    # For a cluster of `orchestra fleet`: its context in Orchestra's own configuration file. Otherwise "".
    context: str = ""


async def renew_entries(cluster: KnownCluster, credentials: Credentials, report: Reporter) -> None:
    """Rewrites the entries that were written for an earlier cluster at the same address or context."""
    from orchestra.cli.kubeconfig.entries import build_entries
    from orchestra.client import Client

    for file, old in _entries_of(cluster, report):
        try:
            async with Client(",".join(cluster.masters), credentials=credentials) as client:
                masters = list(old.origin.masters or cluster.masters)
                if await _is_current(old, client, masters):
                    continue
                built = await build_entries(client, credentials, masters, old.name, old.origin, report)
            remarks = merge_into(file, built.entries, use=False)
        except OrchestraError as error:
            report(f'warning: the context "{old.name}" in {file} may be that of an earlier cluster: {error}')
            continue
        for line in (f'the context "{old.name}" in {file} now leads to this cluster', *remarks):
            report(line)


def warn_of_stopped_cluster(cluster: KnownCluster, report: Reporter) -> None:
    """Warns if kubectl's current context points to another local cluster, which is not running.

    The entries stay as they are, because a cluster with a data directory may start there again.
    """
    file = default_path(os.environ)
    # An unreadable file is ignored here, because `renew_entries` runs first and warns about it.
    with contextlib.suppress(OrchestraError):
        current = current_context(file)
        for entries in read_orchestra_entries(file):
            master = entries.origin.local_master
            # Both addresses are tried, because the entries' server may be a load balancer for the masters.
            if entries.name == current and master and _refuses_connections(entries.server, master):
                report(
                    f'warning: kubectl uses the context "{current}", whose cluster at {master} does not run. '
                    f"To use this one: orchestra config kubeconfig --server={cluster.masters[0]}"
                )


def _refuses_connections(*addresses: str) -> bool:
    """Whether all of these are addresses of this machine on which nothing listens."""
    for address in addresses:
        if not is_loopback(address):
            return False
        try:
            socket.create_connection(host_and_port(address), _CONNECT_SECONDS).close()
        except ConnectionRefusedError:
            continue
        except (OSError, ValueError):
            pass  # It is unknown whether the cluster runs.
        return False
    return True


def remove_entries(cluster: KnownCluster, report: Reporter) -> None:
    """Removes the entries of a cluster that has ended, and the profiles with their credentials."""
    for file, entries in _entries_of(cluster, report):
        try:
            remarks = remove_from(file, entries.name)
            for path, profile in saved_profiles().items():
                if path == entries.profile_path or profile.token == entries.user.get("token"):
                    delete_profile(path)
        except OrchestraError as error:
            report(f'warning: cannot remove the context "{entries.name}": {error}')
            continue
        for line in (f'removed the context "{entries.name}" from {file}', *remarks):
            report(line)


def _entries_of(cluster: KnownCluster, report: Reporter) -> Iterator[tuple[str, Entries]]:
    """Yields the entries that belong to a cluster or to its predecessor, each with its file."""
    for file in paths_with_orchestra_entries(os.environ):
        try:
            found = read_orchestra_entries(file)
        except OrchestraError as error:
            report(f"warning: {error}")
            continue
        for entries in found:
            origin = entries.origin
            if cluster.context:
                belongs = origin.context == cluster.context
            else:
                belongs = origin.local_master.replace("localhost:", "127.0.0.1:") in cluster.masters
            if belongs:
                yield file, entries


async def _is_current(entries: Entries, client: "Client", masters: Sequence[str]) -> bool:
    """Whether the entries trust the CA of the client's cluster, and name a server that belongs to it."""
    profile = saved_profiles().get(entries.profile_path)
    if (await client.whoami()).name == UNSECURED.name:
        # The cluster runs without access control, and so serves plain HTTP. Entries that were written for an
        # earlier cluster with TLS do not fit it.
        if profile:
            # kubectl runs a credential plugin only over TLS, so the forwarder serves TLS. Only a profile for
            # a plain HTTP cluster has `own_key`.
            is_trusted = bool(profile.own_key)
        else:
            is_trusted = "certificate-authority-data" not in entries.cluster
    else:
        is_trusted = _trusts_one_of(entries, await client.authorities())
    servers = {*masters, (await client.version()).cluster_address}
    # The load balancer that `orchestra up` runs on this machine gets a new port if its old one is already
    # taken. The entries may then still name the old port.
    has_moved = not profile and is_loopback(entries.server) and entries.server not in servers
    return is_trusted and not has_moved


def _trusts_one_of(entries: Entries, authorities: bytes) -> bool:
    """Whether the entries trust any of the CA certificates in `authorities`, which is a PEM bundle."""
    trusted = b""
    # Damaged data counts as trusting no authority.
    with contextlib.suppress(ValueError):
        trusted = base64.b64decode(str(entries.cluster.get("certificate-authority-data", "")))
    return any(each.strip() in trusted for each in authorities.split(_PEM_END)[:-1])
