"""Makes the nodes' proxies answer an ACME server's HTTP-01 challenges (RFC 8555, §8.3).

While a certificate is ordered, the route table gets a rule with a fixed response for each challenge. A
source, here, is the object that owns some rules in that table.
"""

import asyncio
import contextlib
from collections.abc import AsyncIterator, Sequence
from typing import Final

from orchestra.features.ingress.control.certificates.acme_client import AcmeError
from orchestra.features.ingress.control.context import Edge
from orchestra.features.ingress.control.route_table import (
    HostKey,
    HostPart,
    SourceRoutes,
    Tier,
    node_front_name,
    rank_rule,
)
from orchestra.pb import routes_v1_pb2 as routes

_PATH: Final = "/.well-known/acme-challenge/"
# How long the nodes may take to apply the rules.
_APPLY_SECONDS: Final = 60
# The creation time of the source that owns the challenge rules. If several sources define the same front, the
# table uses the oldest. With this time, an Ingress or a Gateway always takes precedence.
_FAR_FUTURE: Final = 2**62


class ChallengeNotServed(AcmeError):
    """The proxies do not answer the challenges, so the ACME server was not asked to validate them."""


def _http_fronts(edge: Edge, namespace: str, hosts: Sequence[str]) -> list[str]:
    """Returns the HTTP fronts on port 80 that may get the hosts' requests.

    These are the nodes' front, those of the namespace's Gateways, and those of any Gateway that serves one of
    the hosts.
    """
    # A front's name without its port is "nodes" or "NAMESPACE/GATEWAY".
    serving_prefixes = {
        front.rpartition("/")[0] for host in hosts for front, _created, _source in edge.table.sources_of(host)
    }
    return [
        front.name
        for front in edge.table.fronts()
        if front.port == 80
        and not front.tls
        and (
            front.name.startswith((f"{namespace}/", node_front_name(80)))
            or front.name.removesuffix("/80") in serving_prefixes
        )
    ]


async def _why_not_served(edge: Edge, source: str, fronts: Sequence[str]) -> str:
    """Waits for the nodes to apply a source's rules. Returns why no node serves them, or "" if one does."""
    changed = asyncio.Event()
    unsubscribe = edge.front_status_changed.subscribe(lambda fronts: changed.set())
    try:
        async with asyncio.timeout(_APPLY_SECONDS):
            await edge.wait_applied()
            while not all(edge.proxies.front_status(front).is_known for front in fronts):
                changed.clear()
                await changed.wait()
            # `wait_applied` waits only for connected nodes, and more may have connected in the meantime.
            await edge.wait_applied()
    except TimeoutError:
        return f"a node has not applied it within {_APPLY_SECONDS} s"
    finally:
        unsubscribe()
    # A conflict has no `winner` if the host would exceed its limit of rules.
    if any(not conflict.winner for conflict in edge.table.conflicts_of(source)):
        return "the host has too many rules"
    statuses = [edge.proxies.front_status(front) for front in fronts]
    if why_proxy_refused_rules := edge.proxies.refusal_reason(source):
        return why_proxy_refused_rules
    is_served_by_some_node = any(each.nodes for each in statuses)
    return "" if is_served_by_some_node else statuses[0].why_unserved


@contextlib.asynccontextmanager
async def serving_challenges(
    edge: Edge, key: tuple[str, str], answers: Sequence[tuple[str, str, str]]
) -> AsyncIterator[None]:
    """Serves the answers to the challenges while the context is open. Raises: ChallengeNotServed.

    key: the namespace and name of the Secret that the order is for.
    answers: the host, the token and the response body of each challenge.
    """
    if not answers:
        yield
        return
    source = f"Secret/{key[0]}/{key[1]}"
    fronts = _http_fronts(edge, key[0], [host for host, _, _ in answers])
    new_fronts = []
    if not fronts:
        # Nothing listens on port 80 yet, so the challenge opens it.
        fronts = [node_front_name(80)]
        new_fronts = [routes.Front(name=node_front_name(80), port=80)]
    hosts: dict[HostKey, HostPart] = {}
    for host, token, text in answers:
        path = routes.Match(type=routes.Match.EXACT, value=_PATH + token)
        rule = routes.Rule(source=source, path=path, answer=routes.Answer(status=200, text=text))
        # Rules of the tier CHALLENGE come before all others.
        hosts |= {HostKey(front, host): HostPart([rank_rule(rule, Tier.CHALLENGE)]) for front in fronts}
    edge.table.put(SourceRoutes(source, created=_FAR_FUTURE, hosts=hosts, fronts=new_fronts))
    try:
        if why := await _why_not_served(edge, source, fronts):
            raise ChallengeNotServed(f"the authority's challenge cannot be answered on port 80: {why}")
        yield
    finally:
        edge.table.remove(source)
