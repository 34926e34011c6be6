"""Implements `orchestra compose up`: it applies a project, waits for it, and without -d shows its logs."""

import asyncio
import math
import re
from collections.abc import Collection, Sequence
from dataclasses import replace
from typing import Final

from orchestra.aio.signals import on_signals
from orchestra.aio.waiting import first_of
from orchestra.base.errors import UsageError
from orchestra.cli.local.progress import ProgressPrinter
from orchestra.cli.printing.names import object_name
from orchestra.cli.session import Session
from orchestra.features.compose.commands.control.booting import ensure_cluster_for
from orchestra.features.compose.commands.control.starting import removing_predecessors
from orchestra.features.compose.commands.control.stopping import (
    grace_seconds_of,
    stop_services,
    wait_until_created,
)
from orchestra.features.compose.commands.deploying import Change, Update, UpdateOptions, prepare
from orchestra.features.compose.commands.images import ImagePolicy
from orchestra.features.compose.commands.log_streams import LogFollower, LogPrinter, LogRange
from orchestra.features.compose.commands.projects import (
    DeployedProject,
    Workload,
    check_services,
    progress_of,
    read_with_selection,
    services_of,
    with_dependencies,
)
from orchestra.features.compose.commands.startup import Expectations
from orchestra.features.compose.commands.waiting import wait_for_services
from orchestra.features.compose.commands.workloads import is_finished
from orchestra.features.compose.containers import ServiceContainer
from orchestra.features.compose.conversion.target import Target
from orchestra.features.compose.project import Project
from orchestra.features.ingress.model import exposing, https
from orchestra.features.published_ports.commands import port_lines
from orchestra.objects.codec.zero_values import same
from orchestra.objects.kinds import INGRESS, SERVICE
from orchestra.objects.network.private_hosts import is_in_domain
from orchestra.objects.pods.start_order import SERVICE_LABEL
from orchestra.pb import networking, storage

_ATTACHED_FLAGS: Final = (
    "abort-on-container-exit",
    "abort-on-container-failure",
    "exit-code-from",
    "attach",
    "attach-dependencies",
)
_EXCLUSIVE_FLAGS: Final = (
    ("build", "no-build"),
    ("force-recreate", "no-recreate"),
    ("renew-anon-volumes", "no-recreate"),
    ("wait", "no-start"),
)
_OUTCOME_WORDS: Final = {
    "created": "Created",
    "configured": "Updated",
    "replaced": "Recreated",
    "deleted": "Removed",
}
# The exit code for a container that was stopped without its code being seen: that of SIGTERM.
_STOPPED_EXIT_CODE: Final = 143
# After this long without output, the last lines of stopped containers are no longer waited for.
_LAST_LINES_SECONDS: Final = 2.0
_ROUTE_SECONDS: Final = 10.0


async def run_up(session: Session) -> int:
    options = session.options
    is_detached = options.detach or options.wait or options.dry_run or options.no_start
    attached_flags = sorted(session.given_flags.intersection(_ATTACHED_FLAGS))
    if attached_flags and (options.detach or options.wait or options.no_start):
        raise UsageError(f"--{attached_flags[0]} does not go with --detach, --wait or --no-start")
    for one, other in _EXCLUSIVE_FLAGS:
        if all(getattr(options, name.replace("-", "_")) for name in (one, other)):
            raise UsageError(f"--{one} does not go with --{other}")
    project, named = read_with_selection(session, session.arguments)
    defined = project.model["services"]
    if not defined:
        raise UsageError("no service is selected: enable one with --profile, or name it")
    _set_scales(project, options.scale)
    services = named if options.no_deps else with_dependencies(project, named)
    check_services([*options.attach, *options.no_attach], defined)
    check_services(filter(None, [options.exit_code_from]), services or defined)
    if not options.dry_run:
        await ensure_cluster_for(session, project)
    progress = progress_of(session)
    update = await prepare(
        session,
        session.client,
        project,
        progress,
        services=services,
        images=image_policy(session),
        options=UpdateOptions(
            remove_orphans=options.remove_orphans,
            rerun_completed=True,
            reuses_data=options.reuse_data,
            starts_empty=options.start_empty,
            recreated=(named or list(defined))
            if options.force_recreate or options.renew_anon_volumes
            else (),
            renews_volumes=options.renew_anon_volumes,
            starts=not options.no_start,
            replaces_changed=not options.no_recreate,
        ),
    )
    if options.dry_run:
        for change in await update.dry_run():
            session.print_line(f"{object_name(change.obj)} {change.outcome} (dry run)")
        return 0
    grace_seconds = grace_seconds_of(session)
    if grace_seconds is not None:
        update = await _stop_replaced_services(update, progress, grace_seconds)
    if not is_detached:
        return await _AttachedRun(session, project, update, named, progress).run()
    await apply_with_progress(update, progress)
    if options.no_start:
        await wait_until_created(update.deployed, update.services)
    else:
        await _finish(session, update, Expectations(needs_health=options.wait), progress)
    return 0


async def run_create(session: Session) -> int:
    """Does what `up --no-start` does. The flags that only `up` has are unset."""
    unset = ("detach", "wait", "no_deps", "renew_anon_volumes", "exit_code_from")
    vars(session.options).update(dict.fromkeys(unset, False), attach=[], no_attach=[], no_start=True)
    return await run_up(session)


def image_policy(session: Session) -> ImagePolicy:
    """Returns what the flags of `compose up` or `compose run` say about images."""
    options = session.options
    return ImagePolicy(
        build="always" if options.build else "never" if getattr(options, "no_build", False) else "missing",
        pull=options.pull,
        is_build_quiet=options.quiet_build,
        is_pull_quiet=options.quiet_pull,
        is_dry_run=getattr(options, "dry_run", False),
    )


def _set_scales(project: Project, texts: Sequence[str]) -> None:
    for text in texts:
        found = re.fullmatch(r"([^=]+)=([0-9]{1,6})", text)
        if found is None:
            raise UsageError(f'invalid argument "{text}" for "--scale": write it as SERVICE=NUMBER')
        check_services([found[1]], project.model["services"])
        service = project.model["services"][found[1]]
        if service.get("deploy", {}).get("mode", "").startswith("global"):
            raise UsageError(f"--scale does not apply to {found[1]}, which runs once on every node")
        service["scale"] = int(found[2])


async def _stop_replaced_services(update: Update, progress: ProgressPrinter, grace_seconds: int) -> Update:
    """Stops the containers that the update replaces. Their controllers would use the pods' grace period."""
    services: list[str] = []
    for change in await update.dry_run():
        before = change.before
        after = change.after
        if isinstance(before, Workload) and (
            not isinstance(after, Workload)
            or change.outcome == "replaced"
            or not same(before.spec.template, after.spec.template)
        ):
            services += services_of(before)
    if not services:
        return update
    await stop_services(update.deployed, services, progress, grace_seconds)
    return replace(update, read_at=-math.inf)


async def apply_with_progress(update: Update, progress: ProgressPrinter) -> None:
    """Applies a project, and prints the changes in Compose's terms: those of services and volumes."""
    changes: list[Change] = []
    try:
        await update.apply(changes.append, progress)
    finally:
        for line in describe_changes(changes):
            progress.say(line)


def describe_changes(changes: Sequence[Change]) -> list[str]:
    outcomes: dict[str, str] = {}
    for change in changes:
        if isinstance(change.obj, Workload):
            subject = f"Service {', '.join(services_of(change.obj))}"
        elif isinstance(change.obj, storage.PersistentVolumeClaim):
            subject = f"Volume {change.obj.metadata.name}"
        else:
            continue
        word = _OUTCOME_WORDS.get(change.outcome)
        if word:
            # A workload of another kind has replaced the service's old one.
            outcomes[subject] = "Updated" if subject in outcomes else word
    return [f"{subject}  {word}" for subject, word in outcomes.items()]


async def wait_until_started(
    update: Update,
    expectations: Expectations,
    progress: ProgressPrinter,
    timeout_seconds: float = 0,
) -> None:
    """Waits for the services of an update, and then deletes what only their old pods have used."""
    stored = update.target.existing or ()
    has_finished = any(is_finished(obj) for obj in stored if isinstance(obj, Workload))
    async with removing_predecessors(update.deployed, is_needed=has_finished):
        await wait_for_services(
            update.deployed,
            update.services or list(update.conversion.services),
            expectations._replace(running_before=update.running_before),
            progress,
            timeout_seconds=timeout_seconds,
            # With --no-deps, the update lacks dependencies that the pods would otherwise wait for.
            ignores_dependencies=bool(update.services),
        )
    await update.delete_obsolete(lambda change: None)


async def print_addresses(session: Session, update: Update) -> None:
    services = update.conversion.services
    labels = {services[name].label for name in update.services or services}
    for line in await _address_lines(update.deployed, update.target, labels):
        (session.warn if line.startswith("warning:") else session.print_line)(line)


async def _finish(
    session: Session, update: Update, expectations: Expectations, progress: ProgressPrinter
) -> None:
    await wait_until_started(update, expectations, progress, session.options.wait_timeout)
    await print_addresses(session, update)


class _AttachedRun:
    """`compose up` without -d: it prints the logs until the containers have exited, or Ctrl-C stops them."""

    def __init__(
        self,
        session: Session,
        project: Project,
        update: Update,
        named: Sequence[str],
        progress: ProgressPrinter,
    ) -> None:
        options = session.options
        self._session = session
        self._update = update
        self._progress = progress
        self._services = update.services or list(update.conversion.services)
        shown = options.attach or (named if named and not options.attach_dependencies else self._services)
        defined = project.model["services"]
        self._shown = {
            name
            for name in shown
            if name not in options.no_attach and (options.attach or defined[name].get("attach", True))
        }
        self._printer = LogPrinter(session, self._shown)
        # Their success is a step of the start, and no reason to stop the others.
        self._awaited_to_complete = {
            name
            for service in self._services
            for name, dependency in defined[service].get("depends_on", {}).items()
            if dependency["condition"] == "service_completed_successfully"
        } - {options.exit_code_from}
        # The first exit code of each service.
        self._exit_codes: dict[str, int] = {}
        # The container whose exit makes the command stop all others, and its exit code.
        self._cause: tuple[str, int] | None = None
        self._aborted = asyncio.Event()

    async def run(self) -> int:
        task = asyncio.current_task()
        assert task is not None
        deployed = self._update.deployed
        follower = LogFollower(
            deployed,
            self._services,
            self._printer,
            # Of a container that runs already, only new lines are shown.
            LogRange(tail=0),
            await deployed.pods(),
            is_printed=lambda each: each.service in self._shown and not each.is_one_off,
            on_exit=self._note_exit,
        )
        await apply_with_progress(self._update, self._progress)
        # A temporary line would be left in the middle of the logs.
        self._progress.has_temporary_lines = False
        logs = asyncio.create_task(follower.run())
        try:
            with on_signals(("SIGTERM",), task.cancel):
                await first_of(self._start_and_follow(logs), self._aborted.wait())
            if self._cause is not None:
                self._progress.say(f"Stopping the services, because {self._cause[0]} has exited")
                await self._stop(logs)
        except asyncio.CancelledError:
            task.uncancel()
            self._progress.say("Stopping the services. Press Ctrl-C again to return at once")
            await self._stop(logs)
            raise
        finally:
            logs.cancel()
            await asyncio.gather(logs, return_exceptions=True)
        source = self._session.options.exit_code_from
        if source:
            return self._exit_codes.get(source, _STOPPED_EXIT_CODE)
        return self._cause[1] if self._cause else 0

    async def _start_and_follow(self, logs: "asyncio.Task[None]") -> None:
        await _finish(self._session, self._update, Expectations(tolerates_crashes=True), self._progress)
        # The logs go on while the services are being stopped.
        await asyncio.shield(logs)

    def _note_exit(self, container: ServiceContainer, code: int) -> None:
        options = self._session.options
        if container.is_one_off or (
            container.pod.metadata.HasField("deletionTimestamp") and self._cause is None
        ):
            # The pod of an earlier version is being replaced.
            return
        self._exit_codes.setdefault(container.service, code)
        aborts_on_exit = options.abort_on_container_exit or options.exit_code_from
        is_expected = code == 0 and container.service in self._awaited_to_complete
        if self._cause is None and (
            (aborts_on_exit and not is_expected) or (options.abort_on_container_failure and code)
        ):
            self._cause = (container.title, code)
            self._aborted.set()

    async def _stop(self, logs: "asyncio.Task[None]") -> None:
        await stop_services(
            self._update.deployed, self._services, self._progress, grace_seconds_of(self._session)
        )
        await first_of(asyncio.wait([logs]), self._printer.wait_until_quiet(_LAST_LINES_SECONDS))


async def _address_lines(deployed: DeployedProject, target: Target, labels: Collection[str]) -> list[str]:
    """Returns a line for each published port and each host name of the services with these labels."""
    client = deployed.client
    services = await client.list(SERVICE, deployed.namespace, labels=deployed.selector)
    ingresses = await client.list(INGRESS, deployed.namespace, labels=deployed.selector)
    local = [node for node in target.nodes if node.metadata.name in target.local_nodes]
    lines = [
        line
        for service in services
        if service.metadata.labels.get(SERVICE_LABEL) in labels
        for line in port_lines(service, is_local=bool(local))
    ]
    checks = [
        _check_route(deployed, ingress, route, is_local=bool(local))
        for ingress in ingresses
        if ingress.metadata.labels.get(SERVICE_LABEL) in labels
        for route in exposing.routes_of(ingress)
    ]
    return [*lines, *await asyncio.gather(*checks)]


async def _check_route(
    deployed: DeployedProject, ingress: networking.Ingress, route: exposing.IngressRoute, *, is_local: bool
) -> str:
    from orchestra.features.ingress.waiting import wait_for_route

    name = ingress.metadata.labels[SERVICE_LABEL]
    route = route._replace(host=route.host.replace("*", "www"))
    check = await wait_for_route(deployed.client, ingress, route, _ROUTE_SECONDS)
    url = route.url(check.port)
    if check.why_not:
        return f"warning: {url} does not answer yet: {check.why_not}. See `orchestra why {url}`"
    remarks = []
    if not (is_local and is_in_domain(route.host, "localhost")):
        address = "this machine" if check.addresses[0].startswith("127.") else check.addresses[0]
        remarks.append(f"once that name points to {address}")
    if exposing.issuer_of(ingress, route.host) == https.CLUSTER:
        remarks.append("with a certificate from the cluster's own authority")
    return f"{name} answers at  {url}  ({', '.join(remarks)})" if remarks else f"{name} answers at  {url}"
