"""Implements `orchestra compose run`, which runs a command in a new container of a service."""

import asyncio
import os
import shlex
from collections.abc import Sequence
from dataclasses import replace

from orchestra.base.errors import OrchestraError, Reported, UsageError
from orchestra.cli.local.on_demand import ensure_cluster
from orchestra.cli.local.progress import ProgressPrinter
from orchestra.cli.pods.terminal import stdin_descriptor
from orchestra.cli.session import Session
from orchestra.features.compose.commands import workloads
from orchestra.features.compose.commands.data.foreign_claims import read_foreign_claims
from orchestra.features.compose.commands.deploying import Update, UpdateOptions, independent_batches, prepare
from orchestra.features.compose.commands.exec import variables_of, wants_terminal
from orchestra.features.compose.commands.projects import progress_of, read_with_selection, with_dependencies
from orchestra.features.compose.commands.running.pod import run_one_off
from orchestra.features.compose.commands.up import apply_with_progress, image_policy
from orchestra.features.compose.conversion.converter import convert
from orchestra.features.compose.conversion.labels import dns_name
from orchestra.features.compose.conversion.result import Level
from orchestra.features.compose.loading.paths import Paths
from orchestra.features.compose.one_off.objects import OneOff, folders_in_claims, plan_one_off
from orchestra.features.compose.one_off.overrides import Overrides, added_notes, with_overrides
from orchestra.features.compose.project import Project
from orchestra.objects import names
from orchestra.objects.pods.phases import AUTO_REMOVE, AWAIT_ATTACH


async def run_run(session: Session) -> int:
    options = session.options
    if not session.arguments:
        raise UsageError("name a service, as in: orchestra compose run --rm web sh")
    overrides = _overrides_of(session)
    project, (service, *_) = read_with_selection(session, session.arguments)
    # This reports a malformed flag before anything is built or started.
    _with_overrides(project, service, overrides)
    dependencies = [] if options.no_deps else with_dependencies(project, [service])[1:]
    await ensure_cluster(session, out=session.err)
    progress = progress_of(session, is_quiet=options.quiet)
    update = await prepare(
        session,
        session.client,
        project,
        progress,
        services=[service, *dependencies],
        images=image_policy(session),
        # Without dependencies no workload is applied, so the API server's validation of the pod is enough.
        options=UpdateOptions(
            remove_orphans=options.remove_orphans,
            starts_empty=options.start_empty,
            validates=bool(dependencies),
        ),
    )
    one_off = await _plan(session, project, update, service, overrides, waits=bool(dependencies))
    if options.remove_orphans:
        await workloads.delete(update.deployed, update.removed_orphans(), None)
    await _apply(update, service, one_off, progress, has_dependencies=bool(dependencies))
    return await run_one_off(session, update, one_off, dependencies, progress)


def _overrides_of(session: Session) -> Overrides:
    options = session.options
    try:
        entrypoint = shlex.split(options.entrypoint) if "entrypoint" in session.given_flags else None
    except ValueError as error:
        raise UsageError(f"--entrypoint: {error}") from None
    if options.publish and options.service_ports:
        raise UsageError("--service-ports does not go with --publish")
    labels = {}
    for text in options.label:
        key, has_value, value = text.partition("=")
        if not key or not has_value:
            raise UsageError(f'invalid argument "{text}" for "--label": write it as KEY=VALUE')
        labels[key] = value
    return Overrides(
        command=session.trailing_arguments or (),
        entrypoint=entrypoint,
        variables=variables_of(session),
        user=options.user,
        working_dir=options.workdir,
        labels=labels,
        cap_add=options.cap_add,
        cap_drop=options.cap_drop,
        volumes=options.volume,
        ports=options.publish,
        service_ports=options.service_ports,
        use_aliases=options.use_aliases,
    )


def _with_overrides(
    project: Project, service: str, overrides: Overrides, pod_mates: Sequence[str] = ()
) -> Project:
    paths = Paths(os.getcwd(), os.path.expanduser("~"))
    try:
        return with_overrides(project, service, overrides, paths, pod_mates=pod_mates)
    except ValueError as error:
        raise UsageError(str(error)) from None


async def _plan(
    session: Session, project: Project, update: Update, service: str, overrides: Overrides, *, waits: bool
) -> OneOff:
    """Converts the service with its overrides, and prints the notes about them. Raises: OrchestraError."""
    options = session.options
    plain = changed = update.conversion
    label = plain.services[service].label
    mates = [name for name, each in plain.services.items() if name != service and each.label == label]
    mode = project.model["services"][service].get("network_mode", "")
    if mates and ":" in mode:
        raise OrchestraError(
            f"{service} has `network_mode: {mode}`, and a new container cannot join that running pod: "
            f"use `orchestra compose exec {service}`"
        )
    changed_project = _with_overrides(project, service, overrides, mates)
    if changed_project is not project:
        foreign_claims = await read_foreign_claims(update.deployed, changed_project, update.target)
        # --volume takes only this container off the service's data.
        starts_empty = update.target.starts_empty or bool(overrides.volumes)
        target = replace(update.target, foreign_claims=foreign_claims, starts_empty=starts_empty)
        changed = convert(changed_project, target)
        if folders := folders_in_claims(plain, changed):
            raise OrchestraError(
                f"--volume: the service does not run on this machine, so it cannot see {folders[0]}. Pass "
                "the data through standard input or output, or run this command on a node"
            )
        notes = added_notes(project, service, overrides, plain, changed)
        if errors := [str(note) for note in notes if note.level is Level.ERROR]:
            raise Reported([*errors, "Nothing was changed."])
        session.warn_all(map(str, notes))
    run_id = os.urandom(4).hex()
    name = options.name or f"{plain.services[service].container[:40]}-run-{run_id}"
    one_off = plan_one_off(
        plain,
        changed,
        service,
        overrides,
        # Docker also allows names such as My_Job.
        name=dns_name(name) if names.dns_subdomain(name) else name,
        run_id=run_id,
        waits=waits,
    )
    container = one_off.pod.spec.containers[0]
    container.stdin = container.stdinOnce = options.interactive and not options.detach
    container.tty = container.stdin and wants_terminal(session, stdin_descriptor())
    if not options.detach:
        one_off.pod.metadata.annotations[AWAIT_ATTACH] = container.name
    if options.rm:
        one_off.pod.metadata.annotations[AUTO_REMOVE] = "true"
    return one_off


async def _apply(
    update: Update, service: str, one_off: OneOff, progress: ProgressPrinter, *, has_dependencies: bool
) -> None:
    """Starts the dependencies, and applies the project's objects that the pod needs."""
    remaining = one_off.shared
    if has_dependencies:
        converted = update.conversion.services
        others = [name for name in update.services if converted[name].label != converted[service].label]
        update = replace(update, services=others)
        await apply_with_progress(update, progress)
        remaining = [obj for obj in remaining if obj not in update.objects]
    for batch in independent_batches(remaining):
        await asyncio.gather(*(workloads.apply_object(update.deployed.client, obj) for obj in batch))
