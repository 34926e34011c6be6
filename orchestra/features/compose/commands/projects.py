"""Finds the Compose project that a command means: its files on this machine, and its objects in the cluster.

Commands such as `ps` and `down` work on the objects alone, which they find by the project's label. They read
the files only for the project's name, and need none if -p gives it.
"""

import io
import os
import time
from collections.abc import Collection, Iterable, Sequence
from dataclasses import dataclass
from fnmatch import fnmatchcase
from types import SimpleNamespace
from typing import TYPE_CHECKING, Final, TypeAlias

from orchestra.base.errors import OrchestraError, Reported
from orchestra.cli.local.progress import ProgressPrinter
from orchestra.cli.session import Session
from orchestra.features.compose.containers import ServiceContainer, list_containers
from orchestra.features.compose.conversion.labels import containers_of, label_value, namespace_of
from orchestra.features.compose.conversion.stopping import STOPPED
from orchestra.features.compose.loading import DiskReader, load_project
from orchestra.features.compose.project import ComposeError, Project
from orchestra.objects.kinds import DAEMON_SET, DEPLOYMENT, JOB, POD, STATEFUL_SET, Kind
from orchestra.objects.pods.start_order import PROJECT_LABEL
from orchestra.objects.workloads.jobs import finished_condition
from orchestra.objects.workloads.replacements import job_name_of
from orchestra.pb import apps, batch, core

if TYPE_CHECKING:
    from orchestra.client import Client

Workload: TypeAlias = apps.Deployment | apps.StatefulSet | apps.DaemonSet | batch.Job
WORKLOAD_KINDS: Final[tuple[Kind[Workload], ...]] = (DEPLOYMENT, STATEFUL_SET, DAEMON_SET, JOB)


@dataclass(frozen=True, slots=True)
class DeployedProject:
    """Reads a project's objects from the cluster. The project need not have any."""

    client: "Client"
    name: str
    namespace: str

    @property
    def selector(self) -> str:
        """The label selector for the project's objects."""
        return f"{PROJECT_LABEL}={label_value(self.name)}"

    @property
    def command(self) -> str:
        """The beginning of a command line that means this project, in any folder."""
        namespace = "" if self.namespace == namespace_of(self.name) else f" -n {self.namespace}"
        return f"orchestra compose -p {self.name}{namespace}"

    async def pods(self) -> list[core.Pod]:
        return (await self.client.list(POD, self.namespace, labels=self.selector)).items

    async def containers(self, services: Collection[str] = ()) -> list[ServiceContainer]:
        """Returns the containers of these services, or of all."""
        return [
            each for each in list_containers(await self.pods()) if not services or each.service in services
        ]

    async def workloads(self, services: Collection[str] = ()) -> list[Workload]:
        """Returns the workloads that run these services, or all."""
        found: list[Workload] = []
        for kind in WORKLOAD_KINDS:
            found += (await self.client.list(kind, self.namespace, labels=self.selector)).items
        return [each for each in found if _runs_one_of(each, services)]

    async def ended_without_pods(self, services: Collection[str] = ()) -> list[batch.Job]:
        """Returns the finished Jobs of these services whose pods are gone, as after a drain."""
        found = (await self.client.list(JOB, self.namespace, labels=self.selector)).items
        ended = [job for job in found if finished_condition(job) and _runs_one_of(job, services)]
        with_pods = set(map(job_name_of, await self.pods())) if ended else set()
        return [job for job in ended if job.metadata.name not in with_pods]


def _runs_one_of(workload: Workload, services: Collection[str]) -> bool:
    return not services or not set(services).isdisjoint(services_of(workload))


def template_containers(workload: Workload, pod_name: str) -> list[ServiceContainer]:
    """Returns the containers of a workload that has no pod, as if it had one of this name."""
    template = workload.spec.template
    pod = core.Pod(spec=template.spec)
    pod.metadata.name = pod_name
    pod.metadata.creationTimestamp.CopyFrom(workload.metadata.creationTimestamp)
    pod.metadata.annotations.update(template.metadata.annotations)
    return list_containers([pod])


def services_of(workload: Workload) -> list[str]:
    """Returns the services in a workload's pod. There are several if they share a network namespace."""
    return [origin.service for origin in containers_of(workload.spec.template).values()]


def is_stopped(workload: Workload) -> bool:
    """Whether `compose stop` has removed the pods of a workload."""
    if isinstance(workload, batch.Job):
        return workload.spec.suspend
    if isinstance(workload, apps.DaemonSet):
        return STOPPED in workload.spec.template.spec.nodeSelector
    return STOPPED in workload.metadata.annotations and not workload.spec.replicas


def namespace_for(session: Session, project_name: str) -> str:
    """Returns a project's namespace. The default namespace of the user's context does not count."""
    settings = session.settings
    return settings.namespace if settings.is_namespace_explicit else namespace_of(project_name)


def progress_of(session: Session, *, is_quiet: bool = False) -> ProgressPrinter:
    """Returns a printer for the progress, which goes to standard error as with Docker Compose."""
    is_quiet = is_quiet or getattr(session.options, "progress", "") == "quiet"
    return ProgressPrinter(time.monotonic(), io.StringIO() if is_quiet else session.err)


def read_project(
    session: Session,
    services: Sequence[str] = (),
    *,
    profiles: Sequence[str] = (),
    warns: bool = True,
    reader: DiskReader | None = None,
) -> Project:
    """Loads the project that the flags of `orchestra compose` name. Raises: Reported.

    services: restricts it to these services and their dependencies.
    profiles: replaces those of --profile.
    reader: for a caller that loads the project twice. It keeps what it has read from standard input.
    """
    options = session.options
    try:
        project = load_project(
            options.file,
            reader=reader or DiskReader(),
            environment=os.environ,
            project_directory=options.project_directory or None,
            name=options.project_name or None,
            env_files=options.env_file,
            profiles=profiles or options.profile,
            services=services,
        )
    except ComposeError as error:
        raise reported(error) from None
    if warns:
        warn_of(session, project)
    return project


def service_names(options: SimpleNamespace) -> list[str]:
    """Returns the services for a shell's completion, or none if the project cannot be loaded."""
    try:
        project = load_project(
            options.file,
            reader=DiskReader(standard_input=b""),
            environment=os.environ,
            project_directory=options.project_directory or None,
            env_files=options.env_file,
        )
    except ComposeError:
        return []
    return sorted((*project.model["services"], *project.disabled_services))


def warn_of(session: Session, project: Project) -> None:
    """Prints the loader's warnings."""
    session.warn_all(f"warning: {each}" for each in project.warnings)


def reported(error: ComposeError) -> Reported:
    """Converts the loader's error into lines for the user."""
    warnings = [f"warning: {each}" for each in error.warnings]
    return Reported([*warnings, *(f"error: {each}" for each in error.problems)])


async def find_project(
    session: Session, services: Sequence[str] = ()
) -> tuple[DeployedProject, Project | None]:
    """Returns the command's project, and its files' content unless only -p names it.

    Raises: OrchestraError if one of `services` is neither in the files nor in the cluster.
    """
    options = session.options
    given_name = options.project_name or os.environ.get("COMPOSE_PROJECT_NAME", "")
    project = None if given_name and not options.file else read_project(session, warns=False)
    name = project.name if project else given_name
    deployed = DeployedProject(session.client, name, namespace_for(session, name))
    known = {*project.model["services"], *project.disabled_services} if project else set()
    if not known.issuperset(services):
        known.update(service for each in await deployed.workloads() for service in services_of(each))
        check_services(services, known)
    return deployed, project


def check_services(names: Iterable[str], known: Collection[str]) -> None:
    """Raises OrchestraError for a name that is none of the known services."""
    for name in names:
        if name not in known:
            listed = f"the project has {', '.join(sorted(known))}" if known else "the project has none"
            raise OrchestraError(f"no such service: {name} ({listed})")


def with_dependencies(project: Project, services: Iterable[str]) -> list[str]:
    """Returns the services, and all enabled services that they depend on."""
    defined = project.model["services"]
    found = list(services)
    for name in found:
        found += [
            each for each in defined[name].get("depends_on", {}) if each in defined and each not in found
        ]
    return found


def read_with_selection(session: Session, patterns: Sequence[str]) -> tuple[Project, list[str]]:
    """Loads the whole project, with the profiles of the named services. Also returns these services.

    The whole project is needed even to run one service, because services that share a volume are placed
    together. A name may be a pattern, such as `web-*`.
    """
    reader = DiskReader()
    if not patterns:
        return read_project(session, reader=reader), []
    selected = read_project(session, patterns, warns=False, reader=reader)
    names = [name for name in selected.model["services"] if any(fnmatchcase(name, each) for each in patterns)]
    try:
        whole = read_project(session, profiles=selected.profiles, warns=False, reader=reader)
    except Reported:
        # As in Compose, an error in a service that is not needed does not count, such as a missing env_file.
        whole = selected
    warn_of(session, selected)
    return whole, names
