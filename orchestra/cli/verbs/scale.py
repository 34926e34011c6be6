"""Implements `orchestra scale`, which sets the replicas through the `scale` subresource, like kubectl's.

It works on built-in workloads, and on custom objects whose CRD has that subresource.
"""

import asyncio
from typing import Any

from orchestra.base.errors import OrchestraError, UsageError
from orchestra.cli.command import Command
from orchestra.cli.flags import ALL, DRY_RUN, FILENAME, KUSTOMIZE, OUTPUT, RECURSIVE, SELECTOR, Flag
from orchestra.cli.printing.names import qualified_kind
from orchestra.cli.resources.changes import ChangePrinter
from orchestra.cli.resources.finding import find, target_of
from orchestra.cli.session import Session
from orchestra.client.waiting.watches import object_changes
from orchestra.objects.copying import copy_of
from orchestra.objects.kinds import KINDS, ApiObject, kind_of
from orchestra.pb import autoscaling


async def _scale(session: Session) -> int:
    options = session.options
    if "replicas" not in session.given_flags:
        raise UsageError('required flag(s) "replicas" not set')
    if options.replicas < 0:
        raise UsageError(
            "the --replicas=COUNT flag is required, and COUNT must be greater than or equal to 0"
        )
    changes = ChangePrinter(session)
    found = await find(session, custom=True)
    if not found.objects and not found.failures:
        raise OrchestraError("no objects passed to scale")
    for obj in found.objects:
        await _scale_object(session, changes, obj)
    changes.finish()
    found.raise_failures()
    return 0


async def _scale_object(session: Session, changes: ChangePrinter, obj: Any) -> None:
    """Checks the preconditions of the flags, scales one object, and with --timeout waits for its replicas."""
    options = session.options
    kind = kind_of(obj)
    metadata = obj.metadata
    if not kind.scalable and not kind.is_built_in:
        raise OrchestraError(
            f"cannot scale {qualified_kind(kind)}/{metadata.name}: its definition has no subresource scale"
        )
    if not kind.scalable:
        scalable = ", ".join(sorted(each.plural for each in KINDS if each.scalable))
        raise OrchestraError(
            f"cannot scale {qualified_kind(kind)}/{metadata.name}: only these have replicas: {scalable}"
        )
    if options.current_replicas >= 0:
        # A custom object may have its replica count in any field (the CRD's specReplicasPath). Its Scale
        # always has it in spec.replicas.
        current_state = obj if kind.is_built_in else await session.client.get_scale(*target_of(obj))
        replicas = current_state.spec.replicas
        if replicas != options.current_replicas:
            raise OrchestraError(f"Expected replicas to be {options.current_replicas}, was {replicas}")
    if options.resource_version and options.resource_version != metadata.resourceVersion:
        raise OrchestraError(
            f"Expected resource version to be {options.resource_version}, was {metadata.resourceVersion}"
        )
    if not changes.is_client_dry_run:
        scale = autoscaling.Scale()
        scale.metadata.name = metadata.name
        scale.metadata.namespace = metadata.namespace
        if options.resource_version:
            scale.metadata.resourceVersion = options.resource_version
        scale.spec.replicas = options.replicas
        current = options.current_replicas if options.current_replicas >= 0 else None
        await session.client.update_scale(
            kind, scale, current_replicas=current, dry_run=changes.is_server_dry_run
        )
    # The server returns only a Scale, but -o prints the whole object.
    scaled = obj
    if kind.is_built_in:
        scaled = copy_of(obj)
        scaled.spec.replicas = options.replicas
    elif options.output and options.dry_run == "none":
        scaled = await session.client.get(*target_of(obj))
    changes.report(scaled, "scaled")
    if options.timeout and not (changes.is_client_dry_run or changes.is_server_dry_run):
        await _wait_for_replicas(session, obj)


async def _wait_for_replicas(session: Session, obj: ApiObject) -> None:
    """Waits until the controller has created or deleted the replicas."""
    wanted = session.options.replicas

    async def has_wanted_replicas(latest: Any) -> bool:
        if not kind_of(latest).is_built_in:
            latest = await session.client.get_scale(*target_of(latest))
        elif latest.status.observedGeneration < latest.metadata.generation:
            return False
        return bool(latest.spec.replicas == wanted == latest.status.replicas)

    try:
        async with asyncio.timeout(session.options.timeout):
            async for latest in object_changes(session.client, *target_of(obj)):
                if latest is None or await has_wanted_replicas(latest):
                    break
    except TimeoutError:
        raise OrchestraError("timed out waiting for the condition") from None


COMMANDS = (
    Command(
        "scale",
        "Set a new size for a workload, or for a custom object that has replicas.",
        "--replicas=COUNT (-f FILE | TYPE NAME | TYPE/NAME) [options]",
        (
            ALL,
            Flag(
                "current-replicas",
                "Scale only if this is the current number of replicas. -1 means no precondition.",
                type="int",
                default=-1,
            ),
            DRY_RUN,
            FILENAME,
            OUTPUT,
            KUSTOMIZE,
            RECURSIVE,
            Flag("replicas", "The new number of replicas.", type="int"),
            Flag("resource-version", "Scale only if this is the current resourceVersion."),
            SELECTOR,
            Flag("timeout", "How long to wait for the replicas. 0 means not to wait.", type="duration"),
        ),
        """
        # Six replicas
        orchestra scale deploy/web --replicas=6
        # Six replicas, if there are three now
        orchestra scale --current-replicas=3 --replicas=6 deployment web
        """,
        _scale,
    ),
)
