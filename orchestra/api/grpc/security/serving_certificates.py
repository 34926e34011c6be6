"""Issues the certificates with which nodes serve the kubelet's API.

Kubernetes has a CertificateSigningRequest for this, which somebody must approve. Here the checks of
`security/auth/serving_names.py` take the place of the approval, and nothing is stored.
"""

from collections.abc import Iterable, Sequence
from typing import Final

from orchestra.api.grpc.security.master_nodes import hosts_of_masters, source_of
from orchestra.apiserver import ObjectStore
from orchestra.base.errors import Forbidden, Unavailable
from orchestra.base.log import get_logger
from orchestra.objects.kinds import NODE
from orchestra.objects.network.sites import SITE_LABEL
from orchestra.objects.nodes import is_marked_as_master
from orchestra.pb import core
from orchestra.pb import identity_v1_pb2 as pb
from orchestra.security.access.calls import CALLER
from orchestra.security.access.filters.gate import Gate
from orchestra.security.auth.serving_names import (
    KnownHosts,
    Requester,
    address_refusal,
    canonical,
    canonical_set,
    name_refusal,
)
from orchestra.security.pki.certificates import issue_serving

log = get_logger("access")

# Nothing revokes a serving certificate, so it is short-lived. But the usual alert on its expiry fires a week
# ahead.
_LIFETIME_SECONDS: Final = 14 * 24 * 3600


async def issue(
    gate: Gate,
    objects: ObjectStore,
    master_addresses: Sequence[str],
    shared_hosts: Iterable[str],
    address: str,
    peer: str,
) -> pb.ServingCertificate:
    """Returns a certificate for the calling node, which listens at the IP `address`. Raises: ApiError.

    `master_addresses` has the HOST:PORT of each master, and `peer` is the one from which the node calls.
    `shared_hosts` are the virtual IPs, and the host of the cluster's address.
    """
    caller = CALLER.get()
    name = caller.user.node
    credential = gate.credential_cache.by_id.get(caller.credential)
    if not name or credential is None or credential.type != credential.NODE:
        raise Forbidden("only a node that has joined the cluster gets a serving certificate")
    await gate.keys.wait_ready()
    nodes = gate.authorizer.cache(NODE)
    await gate.catch_up()
    node = nodes.get("", name)
    if node is None or all(each.address != address for each in node.status.addresses):
        raise Unavailable(f'the status of node "{name}" does not list the address {address[:64]} yet')
    if not gate.keys.service_hosts:
        raise Unavailable("this master does not know the address of the Service kubernetes yet")
    # The cluster's address may simply be that of its only master, whose node then needs it too.
    own_hosts = canonical_set(each.rpartition(":")[0] for each in master_addresses)
    others = (each for each in nodes.list() if each.metadata.name != name)
    known = KnownHosts(
        api=canonical_set(gate.keys.service_hosts) | (canonical_set(shared_hosts) - own_hosts),
        masters=await hosts_of_masters(gate, objects, master_addresses),
        nodes=canonical_set(
            each.address for other in others for each in other.status.addresses if each.type != "Hostname"
        ),
    )
    own_master = set[str]()
    masters = gate.keys.trust.masters
    if name in masters and _has_several_sites(nodes.list()):
        own_master = canonical_set((name, *masters[name].hosts))
    requester = Requester(
        source=source_of(peer),
        is_marked=is_marked_as_master(node),
        own_master=own_master,
        joined_after_seconds=credential.created_seconds - node.metadata.creationTimestamp.seconds,
    )
    address = canonical(address)
    refusals = {
        name: name_refusal(name, requester, known),
        address: address_refusal(address, requester, known),
    }
    omissions = [f"{host}: {why}" for host, why in refusals.items() if why]
    if omissions:
        # The agent logs a warning once, but repeats its request every minute.
        log.debug("a node's serving certificate lacks a name", node=name, why="; ".join(omissions))
    hosts = [host for host, why in refusals.items() if not why]
    # `chain` has the cross-certificates for clients that trust only an earlier CA.
    signer, chain = gate.keys.signer()
    ends = gate.credential_cache.now_seconds() + _LIFETIME_SECONDS
    certificate = issue_serving(caller.user.name, credential.public_key, signer, hosts, ends)
    return pb.ServingCertificate(
        certificate=certificate + chain, expiration_seconds=_LIFETIME_SECONDS, omissions=omissions
    )


def _has_several_sites(nodes: Iterable[core.Node]) -> bool:
    return len({each.metadata.labels.get(SITE_LABEL) for each in nodes} - {None}) > 1
