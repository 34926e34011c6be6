"""The facts from which the mesh is computed: the nodes' sites, the masters' addresses and the setting."""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from typing import Final

from orchestra.apiserver import ObjectStore
from orchestra.apiserver.authors import EXEMPT, writing_as
from orchestra.base.errors import NotFound
from orchestra.control.agents.delivery.rounds import Rounds
from orchestra.control.agents.sessions import SessionTable
from orchestra.features.mesh.control import placement
from orchestra.informers import Informers
from orchestra.objects.kinds import NODE, SERVICE_CIDR
from orchestra.objects.network import sites
from orchestra.objects.network.ranges import ENCRYPTION, KUBERNETES
from orchestra.pb import core

# How long the masters' addresses are cached.
_ENDPOINTS_SECONDS: Final = 1.0


async def _no_endpoints() -> Sequence[tuple[str, int]]:
    return ()


class Topology:
    """Where the nodes and the masters are, and whether traffic between them must be encrypted."""

    def __init__(
        self, objects: ObjectStore, informers: Informers, sessions: SessionTable, rounds: Rounds
    ) -> None:
        self.objects = objects
        self.nodes = informers.of(NODE)
        self.cidrs = informers.of(SERVICE_CIDR)
        self.sessions = sessions
        self.rounds = rounds
        self.index = placement.SiteIndex()
        # These return the IP address and API port of each master, and each master's name with its HOST:PORT
        # addresses for replication. The control plane replaces them.
        self.api_endpoints: Callable[[], Awaitable[Sequence[tuple[str, int]]]] = _no_endpoints
        self.peer_addresses: Callable[[], dict[str, Sequence[str]]] = dict
        # The result of `api_endpoints`, and the event loop time at which it expires.
        self._endpoints: tuple[Sequence[tuple[str, int]], float] = (), 0.0
        self._resolving = asyncio.Lock()

    @property
    def encryption(self) -> str:
        """The cluster's setting: "off", "sites" or "all"."""
        default = self.cidrs.get("", KUBERNETES)
        return sites.OFF if default is None else default.metadata.annotations.get(ENCRYPTION) or sites.OFF

    def nodes_need_mesh(self) -> bool:
        """Whether the setting and the Nodes call for a mesh. An invitation is a further reason for one."""
        encryption = self.encryption
        return encryption == sites.ALL or (encryption == sites.SITES and len(self.index.sizes) > 1)

    async def master_endpoints(self) -> Sequence[tuple[str, int]]:
        """Returns the IP address and the API port of each master."""
        async with self._resolving:
            now = asyncio.get_running_loop().time()
            if now >= self._endpoints[1]:
                self._endpoints = await self.api_endpoints(), now + _ENDPOINTS_SECONDS
            return self._endpoints[0]

    async def masters(self) -> set[str]:
        """Returns the masters' IP addresses."""
        return {address for address, _ in await self.master_endpoints()}

    def nodes_without_label(self) -> list[str]:
        """Returns the nodes whose site is only in their annotation."""
        unlabeled = (each for each in self.nodes.list() if not each.metadata.labels.get(sites.SITE_LABEL))
        return [each.metadata.name for each in unlabeled if placement.site_of(each)]

    async def add_missing_labels(self) -> None:
        """Labels the Nodes that have registered while the encryption was off. Raises: ApiError."""

        def add_label(node: core.Node) -> None:
            if site := placement.site_of(node):
                node.metadata.labels[sites.SITE_LABEL] = site

        for name in self.nodes_without_label():
            with writing_as(EXEMPT), suppress(NotFound):
                await self.objects.mutate(NODE, "", name, add_label)
