"""Converts a Compose project for a cluster, and applies the result.

`prepare` provides the images and the data of new claims, and changes no service. `Update.apply` does that.
"""

import asyncio
import contextlib
import math
import time
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from itertools import groupby
from pathlib import PurePosixPath
from typing import TYPE_CHECKING, Final, NamedTuple

from orchestra.base.errors import NotFound, OrchestraError, PreconditionFailed, Reported
from orchestra.base.system.mount_tables import mount_point_of, read_mounts
from orchestra.base.versions import release_of
from orchestra.cli.local.progress import ProgressPrinter
from orchestra.cli.session import Session
from orchestra.features.compose import anonymous_volumes
from orchestra.features.compose.commands import workloads
from orchestra.features.compose.commands.control.updates import StartPolicy, Steps, plan_steps
from orchestra.features.compose.commands.control.watching import send
from orchestra.features.compose.commands.data import noticing
from orchestra.features.compose.commands.data.foreign_claims import read_foreign_claims
from orchestra.features.compose.commands.data.new_volumes import NewVolumes
from orchestra.features.compose.commands.facts import read_existing, read_target
from orchestra.features.compose.commands.images import ImagePolicy, provide_images
from orchestra.features.compose.commands.projects import DeployedProject, Workload, namespace_for, services_of
from orchestra.features.compose.commands.startup import dependencies_of
from orchestra.features.compose.commands.workloads import apply_object
from orchestra.features.compose.containers import list_containers
from orchestra.features.compose.conversion.context import object_key
from orchestra.features.compose.conversion.converter import convert
from orchestra.features.compose.conversion.extension import EXTENSION
from orchestra.features.compose.conversion.plans import UpdatePlan, plan_update
from orchestra.features.compose.conversion.result import Conversion, Level, Note
from orchestra.features.compose.conversion.stopping import STOPPED
from orchestra.features.compose.conversion.target import Target
from orchestra.features.compose.project import Project
from orchestra.features.compose.project_files import namespace_record, origin_of
from orchestra.features.compose.requests import annotation_patch
from orchestra.objects.kinds import NAMESPACE, ApiObject, kind_of
from orchestra.objects.network.published_ports import SUSPENDED
from orchestra.objects.pods.isolation import COMPOSE_FIELD_MANAGER
from orchestra.objects.pods.phases import PREDECESSORS, STOPPED_CONTAINERS
from orchestra.objects.pods.readiness import is_ready
from orchestra.objects.pods.start_order import PROTECTED, SERVICE_LABEL
from orchestra.pb import core

if TYPE_CHECKING:
    from orchestra.client import Client

# The age at which the stored objects are read again. A build may take minutes, in which a Job may finish.
_STALE_SECONDS: Final = 1.0
_CONCURRENT_WRITES_MAX: Final = 16


class FromDocker(NamedTuple):
    """What `compose migrate` brings along, as `references` and `imported_volumes` of `Target`."""

    references: Mapping[str, str] = {}
    volumes: Collection[str] = ()


class UpdateOptions(NamedTuple):
    """What an update does besides applying the objects. `plan_update` describes the fields."""

    remove_orphans: bool = False
    rerun_completed: bool = False
    # The services whose pods are replaced even if they have not changed.
    recreated: Collection[str] = ()
    # As in `Target`.
    reuses_data: bool = False
    starts_empty: bool = False
    # Whether those services also get empty anonymous volumes.
    renews_volumes: bool = False
    # These two are described in `StartPolicy`.
    starts: bool = True
    replaces_changed: bool = True
    # As in `convert`.
    validates: bool = True
    from_docker: FromDocker | None = None


class Change(NamedTuple):
    """What has happened to one object, or would happen in a dry run."""

    # The stored object, or None if there was none.
    before: ApiObject | None
    # The object afterwards, or None if it is deleted.
    after: ApiObject | None

    @property
    def obj(self) -> ApiObject:
        found = self.before if self.after is None else self.after
        assert found is not None
        return found

    @property
    def outcome(self) -> str:
        """The word that `kubectl apply` would print."""
        if self.before is None or self.after is None:
            return "created" if self.before is None else "deleted"
        if self.before.metadata.uid != self.after.metadata.uid:
            return "replaced"
        return "unchanged" if _content(self.before) == _content(self.after) else "configured"


def _content(obj: ApiObject) -> ApiObject:
    """Returns a copy without the fields that controllers keep changing."""
    copy = kind_of(obj).message()
    copy.CopyFrom(obj)
    for name in ("resourceVersion", "managedFields", "generation"):
        copy.metadata.ClearField(name)
    for name in (STOPPED_CONTAINERS, PREDECESSORS, SUSPENDED, PROTECTED):
        copy.metadata.annotations.pop(name, None)
    if "status" in copy.DESCRIPTOR.fields_by_name:
        copy.ClearField("status")
    result: ApiObject = copy
    return result


@dataclass(frozen=True, slots=True)
class Update:
    """A project that is ready to be applied."""

    deployed: DeployedProject
    target: Target
    conversion: Conversion
    # The services to apply. Empty means the whole project, including the removal of obsolete objects.
    services: Sequence[str]
    options: UpdateOptions
    # When `target.existing` was read, on the monotonic clock.
    read_at: float = -math.inf
    # The claims of anonymous volumes that the update detaches. `target.existing` has them detached already.
    renewed: Sequence[ApiObject] = ()

    @property
    def objects(self) -> Sequence[ApiObject]:
        return self.conversion.objects_for(self.services) if self.services else self.conversion.objects

    @property
    def running_before(self) -> set[str]:
        """The IDs of the containers that were running when the command began."""
        pods = [obj for obj in self.target.existing or () if isinstance(obj, core.Pod)]
        return {each.status.containerID for each in list_containers(pods) if each.is_running} - {""}

    def plan(self, existing: Sequence[ApiObject]) -> UpdatePlan:
        return plan_update(
            self.conversion,
            existing,
            services=self.services,
            remove_orphans=self.options.remove_orphans,
            rerun_completed=self.options.rerun_completed,
        )

    def removed_orphans(self) -> list[ApiObject]:
        """Returns the objects that the update deletes because the files do not define their services."""
        labels = {each.label for each in self.conversion.services.values()}
        deleted = self.plan(self.target.existing or ()).delete_before
        return [obj for obj in deleted if obj.metadata.labels.get(SERVICE_LABEL, "") not in ("", *labels)]

    def _plans(self, existing: Sequence[ApiObject]) -> Iterator[UpdatePlan]:
        yield self.plan(existing)
        if recreated := self.options.recreated:
            yield plan_update(
                self.conversion,
                existing,
                services=recreated,
                remove_orphans=self.options.remove_orphans,
                recreate=True,
            )

    def conflicts(self) -> list[str]:
        plans = self._plans(self.target.existing or ())
        return list(dict.fromkeys(each for plan in plans for each in plan.conflicts))

    def _deleted_first(self, existing: Sequence[ApiObject]) -> list[ApiObject]:
        found = (obj for plan in self._plans(existing) for obj in plan.delete_before)
        return list({object_key(obj): obj for obj in found}.values())

    def _steps(self, existing: Sequence[ApiObject]) -> Steps:
        options = self.options
        recreated = {self.conversion.services[name].label for name in options.recreated}
        policy = StartPolicy(options.starts, options.replaces_changed, options.rerun_completed, recreated)
        now_ns = self.deployed.client.now_ns()
        return plan_steps(self.objects, existing, self._deleted_first(existing), policy, now_ns)

    async def apply(self, report: Callable[[Change], None], progress: ProgressPrinter) -> None:
        """Applies the objects, and deletes obsolete ones. It does not wait for pods to start."""
        existing = self.target.existing or ()
        if time.monotonic() - self.read_at > _STALE_SECONDS:
            existing = await read_existing(self.deployed)
        stored = {object_key(obj): obj for obj in existing}
        steps = self._steps(existing)
        wanted = {object_key(obj) for obj in steps.applied}
        deleted = steps.deleted
        detachments = [
            p for each in self.renewed for p in annotation_patch(each, anonymous_volumes.detachment(each))
        ]
        await send(self.deployed, [*steps.patches_before, *detachments])
        stopping = [name for obj in deleted if isinstance(obj, Workload) for name in services_of(obj)]
        if stopping:
            progress.show(f"Stopping {', '.join(stopping)}")
        await workloads.delete(self.deployed, deleted, None)
        progress.clear()
        for obj in deleted:
            if object_key(obj) not in wanted:
                report(Change(obj, None))
        for batch in independent_batches(steps.applied):
            results = await asyncio.gather(*map(self._apply_one, batch), return_exceptions=True)
            for obj, after in zip(batch, results, strict=True):
                if not isinstance(after, BaseException):
                    report(Change(stored.get(object_key(obj)), after))
            for error in results:
                if isinstance(error, BaseException):
                    raise error
        await send(self.deployed, steps.patches_after)
        await self.delete_obsolete(report)

    async def _apply_one(self, obj: ApiObject) -> ApiObject:
        after = await apply_object(self.deployed.client, obj)
        if isinstance(after, Workload) and STOPPED in after.metadata.annotations:
            await workloads.resume(self.deployed, after, keeps_replicas=True)
        # The masters keep the origin only for a cluster-admin.
        if isinstance(obj, core.Secret) and isinstance(after, core.Secret) and origin_of(after):
            await self._confirm_origin(obj)
        return after

    async def _confirm_origin(self, secret: core.Secret) -> None:
        """Lets a restore return the project's files to their folder."""
        client = self.deployed.client
        origin = origin_of(secret)
        # Masters of 0.7.0 keep it for anybody, also when the files change.
        if origin and release_of((await client.version()).version) >= (0, 8):
            mount_point = mount_point_of(PurePosixPath(origin.folder), read_mounts())
            record = namespace_record(secret, origin._replace(mount_point=str(mount_point)))
            patch = {"metadata": {"annotations": record}}
            await client.patch(NAMESPACE, "", secret.metadata.namespace, patch, "merge")

    async def delete_obsolete(self, report: Callable[[Change], None]) -> None:
        """Deletes the objects that the files do not define and no pod uses, such as replaced ConfigMaps."""
        # Only pods and workloads keep an obsolete object alive.
        others = [obj for obj in self.target.existing or () if not isinstance(obj, Workload | core.Pod)]
        if not self.plan(others).delete_after:
            return
        for obj in self.plan(await read_existing(self.deployed)).delete_after:
            metadata = obj.metadata
            with contextlib.suppress(NotFound, PreconditionFailed):
                await self.deployed.client.delete(
                    kind_of(obj), metadata.namespace, metadata.name, uid=metadata.uid
                )
                report(Change(obj, None))

    async def dry_run(self) -> list[Change]:
        """Returns the changes that `apply` would make, as the server's dry run computes them."""
        existing = self.target.existing or ()
        stored = {object_key(obj): obj for obj in existing}
        steps = self._steps(existing)
        deleted = {object_key(obj): obj for obj in steps.deleted}
        new_namespaces = [obj for obj in self.objects if isinstance(obj, core.Namespace)]
        changes = []
        for obj in steps.applied:
            if deleted.pop(object_key(obj), None) is not None:
                # The object is replaced, so the server would compare it with one that is gone by then.
                changes.append(Change(stored[object_key(obj)], obj))
                continue
            after = await self.deployed.client.server_apply(
                obj,
                force=True,
                field_manager=COMPOSE_FIELD_MANAGER,
                dry_run=True,
                planned=() if obj in new_namespaces else new_namespaces,
            )
            changes.append(Change(stored.get(object_key(obj)), after))
        return changes + [Change(obj, None) for obj in (*deleted.values(), *self.plan(existing).delete_after)]


def independent_batches(objects: Sequence[ApiObject]) -> Iterator[list[ApiObject]]:
    """Splits objects that are in the order of applying them into batches for concurrent requests."""
    for _, of_one_kind in groupby(objects, lambda obj: isinstance(obj, Workload) or kind_of(obj)):
        batch: list[ApiObject] = []
        for obj in of_one_kind:
            # A new pod must not take the old version of a dependency for the one that it waits for.
            needed = dependencies_of(obj.spec.template) if isinstance(obj, Workload) else []
            names = {each.metadata.name for each in batch}
            if len(batch) == _CONCURRENT_WRITES_MAX or any(each.name in names for each in needed):
                yield batch
                batch = []
            batch.append(obj)
        yield batch


async def read_facts(deployed: DeployedProject, project: Project, options: UpdateOptions) -> Target:
    """Returns the target of an update, without the facts about images. Raises: ApiError."""
    target = await read_target(deployed)
    imported = options.from_docker or FromDocker()
    return replace(
        target,
        foreign_claims=await read_foreign_claims(deployed, project, target),
        reuses_data=options.reuses_data,
        starts_empty=options.starts_empty,
        references=imported.references,
        imported_volumes=imported.volumes,
    )


async def prepare(
    session: Session,
    client: "Client",
    project: Project,
    progress: ProgressPrinter,
    *,
    services: Sequence[str] = (),
    images: ImagePolicy,
    options: UpdateOptions,
) -> Update:
    """Provides the images, converts the project, and prints the notes. Raises: OrchestraError.

    services: the services to apply, including the dependencies that are wanted. Empty means all.
    """
    deployed = DeployedProject(client, project.name, namespace_for(session, project.name))
    read_at = time.monotonic()
    target = await read_facts(deployed, project, options)
    if target.nodes and not any(map(is_ready, target.nodes)):
        raise OrchestraError("no node of the cluster is ready: see `orchestra status`")
    # This spares the user a long build before an error. The port of a host name may still come from an image.
    first = convert(project, target, validates=False)
    _raise_errors([note for note in _notes_for(first, services) if EXTENSION not in note.problem.path])
    # Services that share a pod are applied together.
    labels = {first.services[name].label for name in services}
    affected = [name for name, each in first.services.items() if not services or each.label in labels]
    if options.from_docker is None:
        noticing.check_no_unfinished_copy(deployed, target)
    if options.from_docker is None and options.starts:
        await noticing.check_folders(session, deployed, project, first.objects_for(affected))
    try:
        target = await provide_images(
            session, deployed, project, target, affected, images, progress, options.recreated
        )
    finally:
        progress.clear()
    renewed: list[ApiObject] = []
    if options.renews_volumes:
        renewed = anonymous_volumes.claims_of(project.name, options.recreated, target.existing or ())
        existing = anonymous_volumes.as_detached(renewed, target.existing or ())
        target = replace(target, existing=existing, renewed_services=options.recreated)
    conversion = convert(project, target, validates=options.validates)
    notes = _notes_for(conversion, services)
    _raise_errors(notes)
    session.warn_all(map(str, notes))
    update = Update(deployed, target, conversion, affected if services else (), options, read_at, renewed)
    plan = update.plan(target.existing or ())
    if conflicts := update.conflicts():
        raise Reported([*(f"error: {each}" for each in conflicts), "Nothing was changed."])
    if options.from_docker is None:
        new_volumes = NewVolumes(deployed, project, target, conversion)
        await new_volumes.check()
        if not images.is_dry_run:
            await new_volumes.provide(progress)
    if plan.orphans and not options.remove_orphans:
        session.warn(
            f"warning: the project has services that the files do not define: {', '.join(plan.orphans)}. "
            "`orchestra compose up -d --remove-orphans` removes them"
        )
    return update


def _notes_for(conversion: Conversion, services: Collection[str]) -> list[Note]:
    """Returns the notes about the project and these services. Any error counts, since objects are missing."""

    def is_relevant(note: Note) -> bool:
        path = note.problem.path
        is_about_other = path[:1] == ("services",) and len(path) > 1 and path[1] not in services
        return note.level is Level.ERROR or not services or not is_about_other

    return list(filter(is_relevant, conversion.notes))


def _raise_errors(notes: Sequence[Note]) -> None:
    errors = [str(note) for note in notes if note.level is Level.ERROR]
    if errors:
        raise Reported([*errors, "Nothing was changed."])
