"""Has the proxies answer HTTP-01 challenges (RFC 8555, §8.3)."""

import asyncio
import contextlib
from collections.abc import AsyncIterator, Sequence
from typing import Final

from orchestra.control.edge.certificates.acme_client import AcmeError
from orchestra.control.edge.context import Edge
from orchestra.control.edge.route_table import (
    HostKey,
    HostPart,
    SourceRoutes,
    Tier,
    node_front_name,
    rank_rule,
)
from orchestra.pb import routes_v1_pb2 as routes

_PATH: Final = "/.well-known/acme-challenge/"
_APPLY_SECONDS: Final = 60
# As the age of a source, it lets every other one define the front.
_YOUNGEST: Final = 2**62


class Unanswered(AcmeError):
    """The proxies do not answer the challenges, so the authority has not been told to try them."""


def _fronts(edge: Edge, namespace: str, hosts: Sequence[str]) -> list[str]:
    """The fronts on port 80 that may get the hosts' requests: the nodes', and those of the Gateways."""
    owners = {front.rpartition("/")[0] for host in hosts for front, _, _ in edge.table.sources_of(host)}
    return [
        front.name
        for front in edge.table.fronts()
        if front.port == 80
        and not front.tls
        and (front.name.startswith((f"{namespace}/", node_front_name(80))) or front.name[:-3] in owners)
    ]


async def _why_unanswered(edge: Edge, source: str, fronts: Sequence[str]) -> str:
    changed = asyncio.Event()
    unsubscribe = edge.front_status_changed.subscribe(lambda fronts: changed.set())
    try:
        async with asyncio.timeout(_APPLY_SECONDS):
            await edge.wait_applied()
            while not all(edge.proxies.front_status(front).is_known for front in fronts):
                changed.clear()
                await changed.wait()
            await edge.wait_applied()
    except TimeoutError:
        return f"a node has not applied it within {_APPLY_SECONDS} s"
    finally:
        unsubscribe()
    if any(not loss.winner for loss in edge.table.conflicts_of(source)):
        return "the host has too many rules"
    serving = [edge.proxies.front_status(front) for front in fronts]
    return edge.proxies.refusal_reason(source) or (
        "" if any(each.nodes for each in serving) else serving[0].why_unserved
    )


@contextlib.asynccontextmanager
async def answering(
    edge: Edge, key: tuple[str, str], answers: Sequence[tuple[str, str, str]]
) -> AsyncIterator[None]:
    """Within this context, every serving node answers each host's token. Raises: Unanswered."""
    if not answers:
        yield
        return
    source = f"Secret/{key[0]}/{key[1]}"
    fronts = _fronts(edge, key[0], [host for host, _, _ in answers])
    own = []
    if not fronts:
        fronts = [node_front_name(80)]
        own = [routes.Front(name=node_front_name(80), port=80)]
    hosts: dict[HostKey, HostPart] = {}
    for host, token, text in answers:
        path = routes.Match(type=routes.Match.EXACT, value=_PATH + token)
        rule = routes.Rule(source=source, path=path, answer=routes.Answer(status=200, text=text))
        hosts |= {HostKey(front, host): HostPart([rank_rule(rule, Tier.CHALLENGE)]) for front in fronts}
    edge.table.put(SourceRoutes(source, _YOUNGEST, hosts, own))
    try:
        if why := await _why_unanswered(edge, source, fronts):
            raise Unanswered(f"the authority's challenge cannot be answered on port 80: {why}")
        yield
    finally:
        edge.table.remove(source)
