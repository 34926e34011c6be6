"""Lets `orchestra apply`, `diff`, `delete` and `up` take a Compose project with -f.

These verbs read their files as manifests first. If one is a Compose file, `resources/files.py` raises
ComposeFileGiven, and only then is this module imported. So manifests load nothing of Compose.
"""

import os
from collections.abc import Collection
from typing import TYPE_CHECKING, Final

from orchestra.base.errors import OrchestraError, UsageError
from orchestra.cli.local.progress import ProgressPrinter
from orchestra.cli.printing.names import qualified_kind
from orchestra.cli.resources.changes import ChangePrinter
from orchestra.cli.resources.files import ComposeFileGiven, read_bytes
from orchestra.cli.resources.sources import is_chart
from orchestra.cli.session import Session
from orchestra.features.compose.commands.deploying import Change, Update, UpdateOptions, prepare
from orchestra.features.compose.commands.images import ImagePolicy
from orchestra.features.compose.commands.lifecycle import (
    describe_kept,
    describe_spared,
    plan_removal,
    remove,
    spared_services,
)
from orchestra.features.compose.commands.projects import (
    DeployedProject,
    namespace_for,
    progress_of,
    reported,
    warn_of,
)
from orchestra.features.compose.commands.startup import Expectations
from orchestra.features.compose.commands.up import apply_with_progress, print_addresses, wait_until_started
from orchestra.features.compose.commands.workloads import as_new_job
from orchestra.features.compose.loading import DiskReader, load_project
from orchestra.features.compose.loading.discovery import DEFAULT_FILES
from orchestra.features.compose.project import ComposeError, Project
from orchestra.hosts.local.records import ClusterRecord, default_data_dir, find_record
from orchestra.objects.copying import copy_of
from orchestra.objects.generic.defaults import set_defaults
from orchestra.objects.kinds import ApiObject, kind_of
from orchestra.objects.manifests import load_documents
from orchestra.pb import batch

if TYPE_CHECKING:
    from orchestra.client import Client
    from orchestra.pb import core

# The flags of these verbs that have no meaning for a Compose project.
_FLAGS_FOR_MANIFESTS: Final = frozenset(
    ("selector", "field-selector", "all", "all-namespaces", "prune", "field-manager", "cascade", "force")
)
_MIXED: Final = "a Compose project and manifests cannot be given together: use one command for each"


def read_given_project(session: Session, given: ComposeFileGiven) -> Project:
    """Loads the project of -f. Further files override the first one. Raises: OrchestraError."""
    unsupported = session.given_flags & _FLAGS_FOR_MANIFESTS
    if unsupported:
        raise UsageError(f"--{min(unsupported)} does not go with a Compose file")
    first, *overrides = session.options.filename
    directory = None
    if os.path.isdir(first):
        _check_folder(first, given, overrides)
        # The loader then finds the Compose file and its override file, as `compose up` does in that folder.
        directory = first
        files = []
    elif first != given.name or any(map(_is_for_kubernetes, overrides)):
        raise UsageError(f"{given.title} is a Compose file, and {_MIXED}")
    else:
        # The loader cannot read a download, a pipe or standard input again.
        files = [first if os.path.isfile(first) else "-", *overrides]
    reader = DiskReader(directory, standard_input=given.data if files[:1] == ["-"] else None)
    try:
        project = load_project(files, reader=reader, environment=os.environ)
    except ComposeError as error:
        raise reported(error) from None
    warn_of(session, project)
    return project


def _check_folder(folder: str, given: ComposeFileGiven, overrides: Collection[str]) -> None:
    names = sorted(os.listdir(folder))
    if overrides or set(names).isdisjoint(DEFAULT_FILES):
        raise UsageError(f"{given.title} is a Compose file: name the project's files themselves with -f")
    for name in names:
        path = os.path.join(folder, name)
        if name.lower().endswith((".yaml", ".yml", ".json")) and os.path.isfile(path) and _has_manifest(path):
            raise UsageError(
                f"{folder} has the Compose file {given.title} and the manifest {path}: name one with -f"
            )


def _is_for_kubernetes(name: str) -> bool:
    return is_chart(name) or os.path.isdir(name) or (os.path.isfile(name) and _has_manifest(name))


def _has_manifest(path: str) -> bool:
    return bool(load_documents(read_bytes(path), path, by_name=True, custom=True).objects)


async def _prepare(
    session: Session, given: ComposeFileGiven, progress: ProgressPrinter, *, is_dry_run: bool
) -> Update:
    project = read_given_project(session, given)
    images = ImagePolicy(is_dry_run=is_dry_run)
    return await prepare(session, session.client, project, progress, images=images, options=UpdateOptions())


async def apply_project(session: Session, given: ComposeFileGiven) -> int:
    """Does the work of `orchestra apply`. Unlike `compose up`, it does not run finished services again."""
    changes = ChangePrinter(session)
    is_dry_run = changes.is_client_dry_run or changes.is_server_dry_run
    progress = progress_of(session)
    update = await _prepare(session, given, progress, is_dry_run=is_dry_run)

    def report(change: Change) -> None:
        changes.report(change.obj, change.outcome)

    if is_dry_run:
        for change in await update.dry_run():
            report(change)
    else:
        await update.apply(report, progress)
    changes.finish()
    if session.options.wait and not is_dry_run:
        await wait_until_started(update, Expectations(needs_health=True), progress, session.options.timeout)
        if not session.options.output:
            await print_addresses(session, update)
    elif not is_dry_run and not session.options.output:
        session.warn(
            f"The project is in the namespace {update.deployed.namespace}: see `{update.deployed.command} ps`"
        )
    return 0


async def diff_project(session: Session, given: ComposeFileGiven) -> list[tuple[str, str, str]]:
    """Returns the `Differences` that `orchestra apply` would make. It builds and pulls no image."""
    from orchestra.cli.verbs.diff import comparable_yaml, file_name

    update = await _prepare(session, given, progress_of(session), is_dry_run=True)
    differences = []
    for change in map(_comparable, await update.dry_run()):
        if change.outcome == "unchanged":
            continue
        # An update may also delete objects.
        live = None if change.after is None else change.before
        before, after = comparable_yaml(live, change.obj, managed_fields=session.options.show_managed_fields)
        differences.append(
            (file_name(change.obj), *((after, "") if change.after is None else (before, after)))
        )
    return differences


def _comparable(change: Change) -> Change:
    """Leaves out what the server adds to a Job. A changed Job is replaced, so no dry run has added it."""
    if change.outcome != "replaced" or not isinstance(change.before, batch.Job):
        return change
    after = copy_of(change.obj)
    set_defaults(after)
    return Change(as_new_job(change.before), after)


async def delete_project(session: Session, given: ComposeFileGiven, grace_seconds: int | None) -> int:
    """Does the work of `orchestra delete`, which like `compose down` keeps the volumes."""
    if not session.options.wait or session.options.timeout:
        raise UsageError("a Compose project is removed in order, so --wait=false and --timeout do not apply")
    project = read_given_project(session, given)
    changes = ChangePrinter(session)
    deployed = DeployedProject(session.client, project.name, namespace_for(session, project.name))
    spared = await spared_services(deployed, project, (), removes_orphans=False)
    plan = await plan_removal(deployed, (), volumes=False, spared=spared)

    def report(obj: ApiObject) -> None:
        if session.options.output:
            changes.report(obj, "deleted")
        else:
            changes.line(f'{qualified_kind(kind_of(obj))} "{obj.metadata.name}" deleted')

    is_dry_run = changes.is_client_dry_run or changes.is_server_dry_run
    await remove(
        deployed, plan, report, progress_of(session, is_quiet=True), grace_seconds, is_dry_run=is_dry_run
    )
    changes.finish()
    if not plan.stages:
        session.print_line("No resources found")
    if spared:
        session.warn(describe_spared(spared))
    if plan.kept_claims:
        session.warn(describe_kept(deployed, plan, volumes=False))
    return 0


class ComposeApplication:
    """The project of `orchestra up -f compose.yaml`, which implements `local.applications.Deployable`."""

    def __init__(self, session: Session, given: ComposeFileGiven) -> None:
        """Reads the project, and makes the cluster's data persistent."""
        options = session.options
        record = None if options.data_dir or options.detach else find_record(default_data_dir())
        if record is not None and record.is_running:
            raise OrchestraError("your local cluster runs already: add -d, or use `orchestra compose up`")
        # As with Docker, the project's volumes have to be there again at the next start.
        options.data_dir = options.data_dir or str(default_data_dir())
        self._session = session
        self.are_given = True
        # A Compose project is written for one machine.
        self.cluster_defaults = {"agents": "1"}
        self._project = read_given_project(session, given)

    async def deploy(
        self, client: "Client", cluster: ClusterRecord, progress: ProgressPrinter
    ) -> "list[core.Service]":
        """Runs the project. It returns no Services, because none is to get a host name under localhost."""
        progress.say(f"running the Compose project {self._project.name}")
        options = UpdateOptions(rerun_completed=True)
        update = await prepare(
            self._session, client, self._project, progress, images=ImagePolicy(), options=options
        )
        await apply_with_progress(update, progress)
        await wait_until_started(update, Expectations(), progress, self._session.options.timeout)
        progress.say(f"to see the services' output: {update.deployed.command} logs -f")
        return []
