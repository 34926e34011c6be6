"""The part of `orchestra doctor` that examines the cluster: it fetches state through the API for the checks.

The checks themselves are pure functions in `objects/findings` and `hosts/doctor`. A fatal finding makes the
examination fail, and any other is a warning.
"""

import asyncio
import contextlib
import time
from collections.abc import Awaitable, Callable, Sequence
from typing import Final

from orchestra import __version__
from orchestra.base.errors import (
    ApiError,
    DeadlineExceeded,
    Forbidden,
    NotSupported,
    OrchestraError,
    Unauthorized,
    Unavailable,
)
from orchestra.base.units import NS_PER_SECOND
from orchestra.cli.errors import is_connection_failure
from orchestra.cli.session import Session
from orchestra.cli.verbs.member import fetch_members_from, fetch_members_with_health
from orchestra.client import Client
from orchestra.features.backups.hosts.checks import finding_of
from orchestra.features.backups.restic.locating import NO_RESTIC
from orchestra.features.diagnosis.commands.explanations.problems import problem_findings
from orchestra.features.diagnosis.hosts import version_findings
from orchestra.features.diagnosis.model import cluster, masters
from orchestra.features.diagnosis.model.checks import Checks
from orchestra.features.diagnosis.model.failed_checks import failed_check_findings
from orchestra.features.diagnosis.model.volumes import (
    lost_volume_findings,
    mirror_setup_findings,
    volume_findings,
)
from orchestra.features.ingress.hosts.checks import proxy_findings, unreachable_port_findings
from orchestra.features.ingress.model.exposing import addresses_of, port_of
from orchestra.features.ingress.waiting import why_unreached
from orchestra.features.mesh.model.findings import doctor_findings
from orchestra.features.mesh.model.status import MemberData, mesh_data
from orchestra.hosts.doctor import edge
from orchestra.hosts.doctor.facts import ClockOffset
from orchestra.objects.findings.finding import Finding
from orchestra.objects.kinds import (
    EVENT,
    INGRESS,
    INGRESS_CLASS,
    NETWORK_POLICY,
    NODE,
    PERSISTENT_VOLUME,
    PERSISTENT_VOLUME_CLAIM,
    SERVICE,
    STORAGE_CLASS,
)
from orchestra.objects.network.ingress_classes import class_of, served_names
from orchestra.objects.volumes import is_mirrored, is_mirrored_class, storage_class_name_of
from orchestra.pb import api_v1_pb2 as api
from orchestra.pb import core, storage
from orchestra.pb.trust_v1_pb2 import SECURE

SEE_TRACEBACK: Final = "try again; if it fails again, report it with the traceback on standard error"
_MASTER_TIMEOUT_SECONDS: Final = 10
# How long a check may take, unless --request-timeout allows more.
_CHECK_SECONDS: Final = 60.0
# These select the Services of metrics-server and Prometheus, as their usual manifests and charts label them.
_SCRAPER_SELECTORS = (
    "k8s-app in (kubelet,metrics-server)",
    "app.kubernetes.io/name in (metrics-server,prometheus)",
)
_INSECURE_CLUSTER: Final = Finding(
    "the cluster is open: anyone who can reach a master can run programs on every node",
    "run `orchestra cluster secure`",
    is_fatal=False,
)


class ClusterChecks:
    """One examination of a cluster. The public attributes hold the results after `run`."""

    def __init__(self, session: Session) -> None:
        self._session = session
        self._members: Sequence[api.ClusterMember] = ()
        self._nodes: Sequence[core.Node] = ()
        self._checks = Checks(quotes_errors=True)
        # Whether a check has lost the cluster. Further checks would only wait for the same error.
        self._is_unavailable = False
        # False if the user has configured no server, and no master answers at the default local address.
        self.exists = True
        # Whether Orchestra's own ingress controller serves any Ingress. If so, `orchestra doctor` also checks
        # that this machine, if it is a node, can run the proxy.
        self.has_routes = False
        # Whether a program that scrapes the kubelet's port is installed, which the firewall must let in.
        self.has_scrapers = False
        # Whether the newest backup lacks something, because some machine has no restic.
        self.lacks_restic = False
        # Whether `orchestra backup enable` has stored a setting, with which every leader needs restic.
        self.has_backup_setting = False
        # Whether a claim has a class of mirrored volumes. If so, this machine is checked for their needs.
        self.uses_mirrors = False
        self.findings: list[Finding] = []
        # The members of the WireGuard mesh between sites, with their paths.
        self.mesh_members: list[MemberData] = []
        # A text for each part that could not be examined, with the reason.
        self.skipped: list[str] = []
        # The least and the most seconds by which a master's clock may be ahead of this machine's, or None if
        # the examination ended early.
        self.clock: ClockOffset | None = None

    async def run(self) -> None:
        """Runs all checks. An error becomes a finding, and is not raised."""
        session = self._session
        started_at = time.monotonic()
        try:
            version = (await session.client.version()).version
        except OrchestraError as error:
            self._record_failure(error)
            return
        await self._run_check("the masters", self._check_masters)
        has_leader = not self._members or any(each.leader for each in self._members)
        if has_leader:
            await self._check_cluster_state(version)
        else:
            self.skipped.append("nodes and pods (no master leads)")
        self.findings += failed_check_findings(self._checks.failures, SEE_TRACEBACK)
        if self._is_unavailable or not has_leader:
            return
        # `session.now_ns()` is the time by the master's clock.
        offset_seconds = session.now_ns() / NS_PER_SECOND - time.time()
        # The master's clock was read at some moment during the calls above. One more second is a margin.
        uncertainty_seconds = time.monotonic() - started_at + 1
        self.clock = ClockOffset(offset_seconds - uncertainty_seconds, offset_seconds + uncertainty_seconds)

    async def _run_check(self, subject: str, check: Callable[[], Awaitable[None]]) -> None:
        """Runs one check. If it is forbidden or unsupported, records `subject` as skipped."""
        if self._is_unavailable:
            self.skipped.append(f"{subject} (the cluster does not answer)")
            return
        seconds = max(_CHECK_SECONDS, 2 * (self._session.options.request_timeout or 0))
        async with self._checks.within(subject, seconds):
            try:
                await self._with_retry(check)
            except (Unauthorized, Unavailable, DeadlineExceeded) as error:
                if self._is_unavailable or isinstance(error, Unauthorized):
                    self._is_unavailable = True
                    self._record_failure(error)
                else:
                    self.findings += failed_check_findings({subject: f"has failed: {error}"}, "try again")
            except Forbidden:
                self.skipped.append(f"{subject} (your role does not allow it)")
            except NotSupported:
                self.skipped.append(f"{subject} (this master does not report that)")

    async def _with_retry(self, check: Callable[[], Awaitable[None]]) -> None:
        """Repeats a check once if it has met an election, or another short outage."""
        known_count = len(self.findings)
        try:
            await check()
        except (Unavailable, DeadlineExceeded):
            self._is_unavailable = not await self._answers()
            if self._is_unavailable:
                raise
            del self.findings[known_count:]
            await check()

    async def _answers(self) -> bool:
        """Whether the cluster still answers a read, with the object or with a refusal."""
        try:
            async with asyncio.timeout(_MASTER_TIMEOUT_SECONDS):
                await self._session.client.list(NODE, limit=1)
        except (ApiError, TimeoutError) as error:
            return isinstance(error, Forbidden)
        return True

    async def _check_masters(self) -> None:
        self._members = (await fetch_members_with_health(self._session)).members
        views = await self._fetch_views(self._members)
        self.findings += masters.master_findings(self._members, views)
        self.findings += masters.link_findings(views)

    async def _fetch_views(self, members: Sequence[api.ClusterMember]) -> masters.Views:
        """Returns each master's own list of the members, by its member ID. A sole master is not asked."""
        asked = [member for member in members if member.api_address and len(members) > 1]
        answers = await asyncio.gather(
            *(fetch_members_from(self._session, each.api_address) for each in asked)
        )
        return {
            member.id: answer.members
            for member, answer in zip(asked, answers, strict=True)
            if answer and answer.members
        }

    def _record_failure(self, error: OrchestraError) -> None:
        """Records the error that has ended the examination."""
        if is_connection_failure(error) and not self._session.settings.is_server_configured:
            self.exists = False
            self.skipped.append("a cluster (no --server or context names one, and none answers here)")
            return
        remedy = "check the address in `orchestra config view`, and run `orchestra doctor` on a master"
        if isinstance(error, Unauthorized) or not isinstance(error, ApiError):
            # An error that is not the API's comes from this machine, such as unusable credentials.
            remedy = (
                "get credentials with `orchestra user create` on a master, and `orchestra config import` them"
            )
        # If the user has configured no server, the command has only tried the default local address. A
        # cluster that answers there may be someone else's, so lacking access to it is only a warning.
        is_fatal = self._session.settings.is_server_configured
        self.findings.append(Finding(str(error), remedy, is_fatal=is_fatal))

    async def _check_cluster_state(self, version: str) -> None:
        """Runs the checks that need a Raft leader. `version` is that of the session's master."""
        await self._run_check("the master's parts", self._check_actors)
        await self._run_check("the nodes", self._check_nodes)
        if self._nodes:
            await self._run_check("the mesh", self._check_mesh)
        await self._run_check("the versions", lambda: self._check_versions(version))
        await self._run_check("applications and routes", self._check_applications)
        await self._run_check("the volumes", self._check_volumes)
        await self._run_check("webhooks and APIServices", self._check_extensions)
        await self._run_check("routes and network policies", self._check_routes_and_policies)
        await self._run_check("the backups", self._check_backups)
        await self._run_check("the scrapers of metrics", self._find_scrapers)
        await self._run_check("the cluster's security", self._check_security)

    async def _check_actors(self) -> None:
        status = await self._session.client.status(try_masters=True)
        tree = api.ActorsResponse(process=f"master/{status.master}", actors=status.actors)
        self.findings += cluster.actor_findings(tree)
        self.findings += masters.detour_findings(status.detours, self._members)

    async def _check_nodes(self) -> None:
        self._nodes = (await self._session.client.list(NODE)).items
        self.findings += cluster.node_findings(self._nodes)

    async def _check_versions(self, own: str) -> None:
        # A single master has already reported its version.
        members = self._members if len(self._members) > 1 else ()
        versions = dict(filter(None, await asyncio.gather(*map(self._fetch_version, members))))
        self.findings += version_findings(
            __version__, versions or {self._session.settings.server: own}, self._nodes
        )

    async def _check_applications(self) -> None:
        self.findings += await problem_findings(self._session, on_skipped=self.skipped.append)

    async def _check_volumes(self) -> None:
        volumes = (await self._session.client.list(PERSISTENT_VOLUME)).items
        if self._nodes:
            self.findings += lost_volume_findings(volumes, {node.metadata.name for node in self._nodes})
        self.findings += volume_findings(volumes)
        await self._check_mirrors(volumes, self._nodes)

    async def _check_extensions(self) -> None:
        extensions = await self._session.client.check_extensions()
        self.findings += (Finding(each.problem, each.remedy, each.fatal) for each in extensions.faults)

    async def _find_scrapers(self) -> None:
        for selector in _SCRAPER_SELECTORS:
            # A user who may not list Services only loses a check of the firewall.
            with contextlib.suppress(Forbidden):
                self.has_scrapers |= bool((await self._session.client.list(SERVICE, labels=selector)).items)

    async def _check_security(self) -> None:
        security = await self._session.client.security_status()
        # Only at SECURE do all requests need credentials.
        if security.stage != SECURE:
            self.findings.append(_INSECURE_CLUSTER)
        if security.has_sign_in:
            from orchestra.features.sign_in.commands.checks import fetch_statuses, sign_in_findings

            statuses, silent_masters = await fetch_statuses(self._session)
            self.findings += sign_in_findings(statuses)
            self.skipped += (f"the sign-in provider from {each}" for each in silent_masters)

    async def _check_backups(self) -> None:
        client = self._session.client
        try:
            report = await client.backups.report()
        except (Unavailable, DeadlineExceeded) as error:
            # Only the leader answers. The remaining checks also work during an election.
            self.skipped.append(f"the backups ({error.message})")
            return
        self.has_backup_setting = report.is_stored
        found = list(map(finding_of, report.problems))
        self.findings += found
        self.lacks_restic = any(NO_RESTIC in each.problem for each in found)

    async def _check_mirrors(
        self, volumes: Sequence[storage.PersistentVolume], nodes: Sequence[core.Node]
    ) -> None:
        client = self._session.client
        self.uses_mirrors = any(map(is_mirrored, volumes))
        if not self.uses_mirrors:
            # A claim may be waiting for nodes that support its class. A user who may not list claims or
            # classes loses only this check.
            with contextlib.suppress(Forbidden):
                classes = filter(is_mirrored_class, (await client.list(STORAGE_CLASS)).items)
                names = {each.metadata.name for each in classes}
                claims = (await client.list(PERSISTENT_VOLUME_CLAIM)).items if names else ()
                self.uses_mirrors = any(storage_class_name_of(each) in names for each in claims)
        if self.uses_mirrors:
            self.findings += mirror_setup_findings(nodes, masters=len(self._members))

    async def _check_mesh(self) -> None:
        status = await self._session.client.mesh_status()
        self.findings += doctor_findings(status)
        self.mesh_members = mesh_data(status)["members"]

    async def _check_routes_and_policies(self) -> None:
        client = self._session.client
        nodes = self._nodes
        policies = await client.list(NETWORK_POLICY, limit=1)
        if policies.items:
            self.findings += edge.policy_findings(nodes)
        own_classes = served_names([*(await client.list(INGRESS_CLASS)).items])
        ingresses = [each for each in (await client.list(INGRESS)).items if class_of(each) in own_classes]
        self.has_routes = bool(ingresses)
        events = await client.list(EVENT, fields="involvedObject.kind=Node")
        self.findings += proxy_findings(nodes, events.items)
        # This machine tries to connect to the proxy's HTTP and HTTPS ports, at the first address in the
        # status of any Ingress that has one. Each attempt gives the reason why it failed, or "".
        if published := next(filter(addresses_of, ingresses), None):
            address = addresses_of(published)[0]
            ports = [port_of(published, has_tls=each) for each in (False, True)]
            failures = await asyncio.gather(*(why_unreached(address, port) for port in ports))
            self.findings += unreachable_port_findings(dict(zip(ports, failures, strict=True)))

    async def _fetch_version(self, member: api.ClusterMember) -> tuple[str, str] | None:
        """Returns a master's name and Orchestra version, or None if the master does not answer."""
        # `active` is whether the Raft leader has heard from the member lately. It is unset in a list of
        # members that comes from a follower.
        if not member.api_address or (member.HasField("active") and not member.active):
            return None
        credentials = self._session.credentials
        client = Client(member.api_address, credentials=credentials, deadline_seconds=_MASTER_TIMEOUT_SECONDS)
        try:
            return member.name, (await client.version()).version
        except ApiError as error:
            self.skipped.append(f"the version of master {member.name} ({error})")
            return None
        finally:
            await client.close()
