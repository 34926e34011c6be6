"""The part of `orchestra doctor` about the cluster: the leader's problems, and what only a client can see.

The checks here call each master directly, so they also work without a leader.
"""

import asyncio
import contextlib
import time
from collections.abc import Awaitable, Callable, Sequence
from functools import partial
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
from orchestra.features.backups.restic.locating import NO_RESTIC
from orchestra.features.diagnosis.commands.explanations.diagnosis import diagnosis_lines, with_logs
from orchestra.features.diagnosis.commands.problems import ITEMS_MAX, own_overview
from orchestra.features.diagnosis.model import masters
from orchestra.features.diagnosis.model.guard import CheckGuard, failed_checks
from orchestra.features.ingress.hosts.checks import unreachable_port_problems
from orchestra.features.ingress.model.exposing import addresses_of, port_of
from orchestra.features.ingress.waiting import why_unreached
from orchestra.features.mesh.model.status import MemberData, mesh_data
from orchestra.hosts.doctor.facts import ClockOffset
from orchestra.objects.kinds import (
    INGRESS,
    INGRESS_CLASS,
    NODE,
    PERSISTENT_VOLUME_CLAIM,
    SERVICE,
    STORAGE_CLASS,
)
from orchestra.objects.network.ingress_classes import class_of, served_names
from orchestra.objects.problems.problem import Problem, Severity
from orchestra.objects.volumes import is_mirrored_class, storage_class_name_of
from orchestra.pb import api_v1_pb2 as api
from orchestra.pb import insight_v1_pb2 as pb

SEE_TRACEBACK: Final = "try again; if it fails again, report it with the traceback on standard error"
_MASTER_TIMEOUT_SECONDS: Final = 10
# How long a check may take, unless --request-timeout allows more.
_CHECK_SECONDS: Final = 60.0
# How many problems get their chain of causes.
_EXPLAINED_MAX: Final = 20
# These select the Services of metrics-server and Prometheus, as their usual manifests and charts label them.
_SCRAPER_SELECTORS = (
    "k8s-app in (kubelet,metrics-server)",
    "app.kubernetes.io/name in (metrics-server,prometheus)",
)


class ClusterChecks:
    """One examination of a cluster. The public attributes hold the results after `run`."""

    def __init__(self, session: Session) -> None:
        self._session = session
        self._members: Sequence[api.ClusterMember] = ()
        self._guard = CheckGuard(quotes_errors=True)
        # False if the user has configured no server, and no master answers at the default local address.
        self.exists = True
        self.own_problems: list[Problem] = []
        self.leaders_problems: Sequence[pb.Problem] = ()
        # For the first of those, the lines that `why` prints.
        self.details: Sequence[Sequence[str]] = ()
        # A text for each part that could not be examined, with the reason.
        self.skipped: list[str] = []
        self.mesh_members: list[MemberData] = []
        # The features that the cluster uses, and for which this machine is therefore checked.
        self.has_routes = False
        self.has_scrapers = False
        self.lacks_restic = False
        self.has_backup_setting = False
        self.uses_mirrors = False
        # How far a master's clock may be ahead of this machine's, or None if the examination ended early.
        self.clock: ClockOffset | None = None

    async def run(self) -> None:
        """Runs all checks. An error becomes a problem, and is not raised."""
        try:
            version = (await self._session.client.version()).version
            await self._run_check("the masters", self._check_masters)
            await self._run_check("the versions", partial(self._check_versions, version))
            if self._members and not any(each.leader for each in self._members):
                self.skipped.append("nodes and pods (no master leads)")
            else:
                await self._check_with_leader()
        except OrchestraError as error:
            self._record_failure(error)
        self.own_problems += failed_checks(self._guard.failures, SEE_TRACEBACK)

    async def _check_with_leader(self) -> None:
        started_at = time.monotonic()
        await self._run_check("the paths to the masters", self._try_masters)
        await self._run_check("the leader's diagnosis", self._fetch_problems)
        await self._run_check("sign-in", self._check_sign_in)
        await self._run_check("the ports of routes", self._check_routes)
        await self._run_check("the mesh", self._fetch_mesh)
        await self._run_check("the scrapers of metrics", self._find_scrapers)
        await self._run_check("the use of mirrored volumes", self._find_mirrors)
        await self._run_check("the backups' setting", self._find_backups)
        # `session.now_ns()` is the time by the master's clock.
        offset_seconds = self._session.now_ns() / NS_PER_SECOND - time.time()
        # The master's clock was read at some moment during the calls above. One more second is a margin.
        uncertainty_seconds = time.monotonic() - started_at + 1
        self.clock = ClockOffset(offset_seconds - uncertainty_seconds, offset_seconds + uncertainty_seconds)

    async def _run_check(self, subject: str, check: Callable[[], Awaitable[None]]) -> None:
        """Repeats a check once if it meets an election. Raises: ApiError if the cluster stays unavailable."""
        seconds = max(_CHECK_SECONDS, 2 * (self._session.options.request_timeout or 0))
        lost: ApiError | None = None
        async with self._guard.within(subject, seconds):
            try:
                with contextlib.suppress(Unavailable, DeadlineExceeded):
                    await check()
                    return
                await check()
            except (Unauthorized, Unavailable, DeadlineExceeded) as error:
                if await self._answers():
                    self.own_problems += failed_checks({subject: f"has failed: {error}"}, "try again")
                else:
                    lost = error
            except Forbidden:
                self.skipped.append(f"{subject} (your role does not allow it)")
            except NotSupported:
                self.skipped.append(f"{subject} (this master does not report that)")
        if lost is not None:
            self.skipped.append(f"{subject}, and the rest of the cluster ({lost.message})")
            raise lost

    async def _answers(self) -> bool:
        """Whether the cluster still answers a read, with the object or with a refusal."""
        try:
            await self._session.client.list(NODE, limit=1, timeout=_MASTER_TIMEOUT_SECONDS)
        except ApiError as error:
            return isinstance(error, Forbidden)
        return True

    def _record_failure(self, error: OrchestraError) -> None:
        """Records the error that has ended the examination."""
        is_configured = self._session.settings.is_server_configured
        if is_connection_failure(error) and not is_configured:
            self.exists = False
            self.skipped.append("a cluster (no --server or context names one, and none answers here)")
            return
        remedy = "check the address in `orchestra config view`, and run `orchestra doctor` on a master"
        # An error that is not the API's comes from this machine, such as unusable credentials.
        is_refused = isinstance(error, Unauthorized) or not isinstance(error, ApiError)
        if is_refused:
            remedy = (
                "get credentials with `orchestra user create` on a master, and `orchestra config import` them"
            )
        # A cluster that answers at the default local address may be someone else's.
        severity = Severity.WARNING if is_refused and not is_configured else Severity.FATAL
        self.own_problems.append(Problem("connection", severity, str(error), remedy))

    async def _check_masters(self) -> None:
        members = self._members = (await fetch_members_with_health(self._session)).members
        asked = [member for member in members if member.api_address and len(members) > 1]
        answers = await asyncio.gather(*(fetch_members_from(self._session, it.api_address) for it in asked))
        views = {
            member.id: answer.members
            for member, answer in zip(asked, answers, strict=True)
            if answer and answer.members
        }
        self.own_problems += (*masters.master_problems(members, views), *masters.link_problems(views))

    async def _check_versions(self, own: str) -> None:
        # A single master has already reported its version.
        members = self._members if len(self._members) > 1 else ()
        versions = dict(filter(None, await asyncio.gather(*map(self._fetch_version, members))))
        versions = {"this command": __version__, **(versions or {"the master": own})}
        self.own_problems += masters.version_problems("versions/masters", versions)

    async def _fetch_version(self, member: api.ClusterMember) -> tuple[str, str] | None:
        # `active` is unset in a list of members that comes from a follower.
        if not member.api_address or (member.HasField("active") and not member.active):
            return None
        credentials = self._session.credentials
        try:
            async with Client(
                member.api_address, credentials=credentials, deadline_seconds=_MASTER_TIMEOUT_SECONDS
            ) as client:
                return f"master {member.name}", (await client.version()).version
        except ApiError as error:
            self.skipped.append(f"the version of master {member.name} ({error})")
            return None

    async def _try_masters(self) -> None:
        """Has the nodes connect to every master, so that the leader knows which they do not reach."""
        await self._session.client.status(try_masters=True)

    async def _fetch_problems(self) -> None:
        fetch = partial(self._session.client.overview, problems=ITEMS_MAX, is_thorough=True)
        summary = (await own_overview(self._session, fetch)).summary
        if "pods" in summary.hidden:
            cause = f"your role does not allow checking the applications in {self._session.namespace}"
            self.own_problems.append(
                Problem("rights", Severity.PROBLEM, cause, "name your namespace with -n")
            )
        elif summary.hidden:
            self.skipped.append(f"{', '.join(summary.hidden)} (your role does not allow it)")
        if summary.more_problems:
            self.skipped.append(f"{summary.more_problems} further problems (choose a namespace with -n)")
        self.leaders_problems = summary.problems
        self.lacks_restic = any(NO_RESTIC in each.text for each in summary.problems)
        self.details = await self._session.gather(map(self._explain, summary.problems[:_EXPLAINED_MAX]))

    async def _explain(self, problem: pb.Problem) -> list[str]:
        session = self._session
        subject = problem.subject
        if not subject.namespace or problem.id != f"{subject.kind.lower()}/{subject.name}":
            return []
        try:
            diagnosis = await with_logs(session, await session.client.explain(subject))
        except ApiError as error:
            return [f"It cannot be explained: {error.message}"]
        # A chain with neither a pod nor a warning Event would only repeat the problem.
        adds_details = any(step.ref.kind == "Pod" or step.events for step in diagnosis.steps)
        return diagnosis_lines(diagnosis, subject.namespace, session.cluster_flags) if adds_details else []

    async def _check_sign_in(self) -> None:
        if (await self._session.client.security_status()).has_sign_in:
            from orchestra.features.sign_in.commands.checks import fetch_statuses, sign_in_problems

            statuses, silent_masters = await fetch_statuses(self._session)
            self.own_problems += sign_in_problems(statuses)
            self.skipped += (f"the sign-in provider from {each}" for each in silent_masters)

    async def _check_routes(self) -> None:
        """Connects from this machine to the proxy's ports, at the first address of any Ingress."""
        client = self._session.client
        own_classes = served_names([*(await client.list(INGRESS_CLASS)).items])
        ingresses = [each for each in (await client.list(INGRESS)).items if class_of(each) in own_classes]
        self.has_routes = bool(ingresses)
        if published := next(filter(addresses_of, ingresses), None):
            address = addresses_of(published)[0]
            ports = [port_of(published, has_tls=each) for each in (False, True)]
            failures = await asyncio.gather(*(why_unreached(address, port) for port in ports))
            self.own_problems += unreachable_port_problems(dict(zip(ports, failures, strict=True)))

    async def _fetch_mesh(self) -> None:
        self.mesh_members = mesh_data(await self._session.client.mesh_status())["members"]

    async def _find_scrapers(self) -> None:
        for selector in _SCRAPER_SELECTORS:
            self.has_scrapers |= bool((await self._session.client.list(SERVICE, labels=selector)).items)

    async def _find_mirrors(self) -> None:
        client = self._session.client
        names = {it.metadata.name for it in (await client.list(STORAGE_CLASS)).items if is_mirrored_class(it)}
        claims = (await client.list(PERSISTENT_VOLUME_CLAIM)).items if names else ()
        self.uses_mirrors = any(storage_class_name_of(each) in names for each in claims)

    async def _find_backups(self) -> None:
        self.has_backup_setting = (await self._session.client.backups.report()).is_stored
