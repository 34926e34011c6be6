"""Asks a cluster what `orchestra.objects.findings.cluster` needs to judge it."""

import asyncio
import contextlib
import time
from collections.abc import Awaitable, Sequence
from typing import Final, TypeVar

from orchestra import __version__
from orchestra.base.errors import ApiError, Forbidden, NotFound, NotSupported, OrchestraError, Unauthorized
from orchestra.base.units import NS_PER_SECOND
from orchestra.cli.errors import is_unreached
from orchestra.cli.session import Session
from orchestra.cli.verbs.member import members_at, members_seen
from orchestra.cli.why.problems import problem_findings
from orchestra.client import Client
from orchestra.client.waiting.routes import why_unreached
from orchestra.hosts.doctor import edge
from orchestra.hosts.doctor.facts import ClockOffset
from orchestra.hosts.doctor.versions import version_findings
from orchestra.objects.findings import cluster, masters
from orchestra.objects.findings.finding import Finding
from orchestra.objects.findings.volumes import volume_findings
from orchestra.objects.kinds import (
    EVENT,
    INGRESS,
    INGRESS_CLASS,
    NETWORK_POLICY,
    NODE,
    PERSISTENT_VOLUME,
)
from orchestra.objects.network.exposing import addresses_of, port_of
from orchestra.objects.network.ingress_classes import class_of, served_names
from orchestra.pb import api_v1_pb2 as api
from orchestra.pb import core
from orchestra.pb.trust_v1_pb2 import SECURE

T = TypeVar("T")

_MASTER_SECONDS: Final = 10
_OPEN: Final = Finding(
    "the cluster is open: everybody who reaches a master can run programs on every node",
    "run `orchestra cluster secure`",
    False,
)


class ClusterChecks:
    """One examination of a cluster.

    After `run`, `findings` has what is wrong, `skipped` says what could not be examined and why, and `clock`
    is how far a master's clock is from ours. `has_routes` says whether Orchestra serves any Ingress.
    """

    def __init__(self, session: Session) -> None:
        self._session = session
        self._members: Sequence[api.ClusterMember] = ()
        self.exists = True
        self.has_routes = False
        self.findings: list[Finding] = []
        self.skipped: list[str] = []
        self.clock: ClockOffset | None = None

    async def run(self) -> None:
        session = self._session
        began = time.monotonic()
        try:
            version = (await session.client.version()).version
            members = await self._ask("the masters", members_seen(session))
            listed = members.members if members else ()
            self._members = listed
            views = await self._views(listed)
            self.findings += masters.master_findings(listed, views)
            self.findings += masters.link_findings(views)
            if listed and not any(each.leader for each in listed):
                self.skipped.append("nodes and pods (no master leads)")
                return
            # A single master has just answered.
            others = await asyncio.gather(*map(self._version, listed if len(listed) > 1 else ()))
            await self._contents(dict(filter(None, others)) or {session.settings.server: version})
        except OrchestraError as error:
            self._failed(error)
            return
        ahead = session.now_ns() / NS_PER_SECOND - time.time()
        blur = time.monotonic() - began + 1
        self.clock = ClockOffset(ahead - blur, ahead + blur)

    async def _views(self, members: Sequence[api.ClusterMember]) -> masters.Views:
        """Asks each master of a group how it sees the members."""
        asked = [member for member in members if member.api_address and len(members) > 1]
        answers = await asyncio.gather(*(members_at(self._session, each.api_address) for each in asked))
        return {
            member.id: answer.members
            for member, answer in zip(asked, answers, strict=True)
            if answer and answer.members
        }

    def _failed(self, error: OrchestraError) -> None:
        if is_unreached(error) and not self._session.settings.server_named:
            self.exists = False
            self.skipped.append("a cluster (no --server or context names one, and none answers here)")
            return
        remedy = "check the address in `orchestra config view`, and run `orchestra doctor` on a master"
        if isinstance(error, Unauthorized) or not isinstance(error, ApiError):
            remedy = (
                "get credentials with `orchestra user create` on a master, and `orchestra config import` them"
            )
        # A user who has named no cluster needs no access to the one that happens to run here.
        self.findings.append(Finding(str(error), remedy, self._session.settings.server_named))

    async def _contents(self, versions: dict[str, str]) -> None:
        client = self._session.client
        if status := await self._ask("the master's parts", client.status(try_masters=True)):
            self.findings += cluster.actor_findings(status)
            self.findings += masters.detour_findings(status.detours, self._members)
        nodes = await self._ask("the nodes", client.list(NODE))
        if nodes is not None:
            self.findings += cluster.node_findings(nodes.items)
        self.findings += version_findings(__version__, versions, nodes.items if nodes else ())
        if found := await self._ask(
            "applications and sites", problem_findings(self._session, self.skipped.append)
        ):
            self.findings += found
        if volumes := await self._ask("the volumes", client.list(PERSISTENT_VOLUME)):
            self.findings += volume_findings(volumes.items)
        if extensions := await self._ask("webhooks and APIServices", client.check_extensions()):
            self.findings += (Finding(each.problem, each.remedy, each.fatal) for each in extensions.faults)
        # Masters of 0.4.0 know neither Ingresses nor policies.
        with contextlib.suppress(NotFound):
            await self._ask("routes and network policies", self._edge(nodes.items if nodes else ()))
        security = await self._ask("the cluster's security", client.security_status())
        if security and security.stage != SECURE:
            self.findings.append(_OPEN)

    async def _edge(self, nodes: Sequence[core.Node]) -> None:
        client = self._session.client
        if (await client.list(NETWORK_POLICY, "", limit=1)).items:
            self.findings += edge.policy_findings(nodes)
        classes = served_names([*(await client.list(INGRESS_CLASS)).items])
        ingresses = [each for each in (await client.list(INGRESS, "")).items if class_of(each) in classes]
        self.has_routes = bool(ingresses)
        events = await client.list(EVENT, "", fields="involvedObject.kind=Node")
        self.findings += edge.proxy_findings(nodes, events.items)
        if served := next(filter(addresses_of, ingresses), None):
            address = addresses_of(served)[0]
            ports = [port_of(served, has_tls=each) for each in (False, True)]
            failures = await asyncio.gather(*(why_unreached(address, port) for port in ports))
            self.findings += edge.unreachable_port_findings(dict(zip(ports, failures, strict=True)))

    async def _ask(self, what: str, request: Awaitable[T]) -> T | None:
        try:
            return await request
        except Unauthorized:
            raise
        except Forbidden:
            self.skipped.append(f"{what} (your role does not allow it)")
        except NotSupported:
            self.skipped.append(f"{what} (this master does not tell)")
        return None

    async def _version(self, member: api.ClusterMember) -> tuple[str, str] | None:
        if not member.api_address or (member.HasField("active") and not member.active):
            return None
        credentials = self._session.credentials
        client = Client(member.api_address, credentials=credentials, deadline_seconds=_MASTER_SECONDS)
        try:
            return member.name, (await client.version()).version
        except ApiError as error:
            self.skipped.append(f"the version of master {member.name} ({error})")
            return None
        finally:
            await client.close()
