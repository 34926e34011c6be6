"""Implements `orchestra apply`, which creates or updates the objects in manifests, like `kubectl apply`."""

from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from typing import Final

from orchestra.base.errors import ApiError, DeadlineExceeded, NotFound, Reported, Unavailable, UsageError
from orchestra.cli.command import Command
from orchestra.cli.flags import (
    DRY_RUN,
    FIELD_MANAGER,
    FILENAME,
    KUSTOMIZE,
    OUTPUT,
    RECURSIVE,
    SELECTOR,
    SHOW_MANAGED_FIELDS,
    VALIDATE,
    Flag,
)
from orchestra.cli.resources.applying import FORCE_CONFLICTS, SERVER_SIDE, Applier, apply_error_lines
from orchestra.cli.resources.arguments import parse_kind, with_custom_kinds
from orchestra.cli.resources.changes import ChangePrinter
from orchestra.cli.resources.files import ComposeFileGiven, refuse_project
from orchestra.cli.resources.finding import target_of
from orchestra.cli.resources.manifest_errors import validate_locally
from orchestra.cli.resources.sources import is_chart
from orchestra.cli.session import Session
from orchestra.objects.kinds import BY_PLURAL, NAMESPACE, SERVICE, ApiObject, Kind, kind_of
from orchestra.objects.ownership.last_applied import LAST_APPLIED

_ApplyProject = Callable[[Session, ComposeFileGiven], Awaitable[int]]

# The flags that have no meaning for a Helm chart, which helm applies by itself.
_FLAGS_FOR_MANIFESTS = {"selector", "output", "prune", "server-side", "force-conflicts", "field-manager"}
_PRUNE_FLAGS: Final = (
    Flag("prune", "Delete applied objects that match -l or --all and are in no manifest.", type="bool"),
    Flag("all", "With --prune: prune objects regardless of their labels.", type="bool"),
    Flag(
        "prune-allowlist",
        "With --prune: prune only these kinds, such as core/v1/ConfigMap or example.com/v1/Widget.",
        type="list",
    ),
)
# The kinds that kubectl prunes without --prune-allowlist.
_DEFAULT_RESOURCES: Final = (
    "configmaps endpoints persistentvolumeclaims pods replicationcontrollers secrets services jobs cronjobs "
    "ingresses daemonsets deployments replicasets statefulsets namespaces persistentvolumes"
)


async def _apply(apply_project: _ApplyProject, session: Session) -> int:
    options = session.options
    if not options.overwrite:
        raise UsageError("the manifest's values always win: to keep others' changes, use --server-side")
    chart_paths = [name for name in options.filename if is_chart(name)]
    if not chart_paths:
        try:
            return await _apply_manifests(session)
        except ComposeFileGiven as given:
            return await apply_project(session, given)
    from orchestra.cli.charts import install_chart, read_chart, release_objects

    if unsupported := sorted(session.given_flags & _FLAGS_FOR_MANIFESTS):
        raise UsageError(f"--{unsupported[0]} cannot be used with a Helm chart")
    charts = [read_chart(path) for path in chart_paths]
    options.filename = [name for name in options.filename if name not in chart_paths]
    # A chart may need the manifests' objects, such as a Secret.
    if options.filename and await _apply_manifests(session):
        return 1
    namespace = session.settings.namespace
    flags = [] if options.dry_run == "none" else [f"--dry-run={options.dry_run}"]
    for chart in charts:
        session.print_line(
            await install_chart(
                chart, session.client, session.credentials, namespace, session.warn, helm_flags=flags
            )
        )
        if options.wait and options.dry_run == "none":
            await _wait_until_ready(session, await release_objects(session.client, chart.name, namespace))
    return 0


async def _apply_manifests(session: Session) -> int:
    changes = ChangePrinter(session)
    applier = await Applier.read(session)
    pruned_kinds = await _kinds_to_prune(session)
    loaded = applier.loaded
    objects = applier.objects
    if not loaded.objects and not loaded.problems:
        raise UsageError("no objects passed to apply")
    error_lines = list(loaded.problems)
    session.warn_all((*loaded.warnings, *error_lines))
    for obj in objects:
        error_lines += await _apply_object(session, applier, changes, obj)
    if pruned_kinds and error_lines:
        session.warn("Nothing is pruned, because not all objects were applied.")
    elif pruned_kinds:
        await prune(session, changes, pruned_kinds, kept=loaded.objects)
    changes.finish()
    if session.options.wait and not (error_lines or changes.is_client_dry_run or changes.is_server_dry_run):
        await _wait_until_ready(session, objects)
    return 1 if error_lines else 0


async def _wait_until_ready(session: Session, objects: Sequence[ApiObject]) -> None:
    from orchestra.client.waiting.readiness import wait_for_object

    # Wait for Services last. If pods fail, the error from waiting for their workload says why.
    for obj in sorted(objects, key=lambda obj: kind_of(obj) is SERVICE):
        await wait_for_object(
            session.client, obj, show=_drop_progress, say=session.warn, seconds=session.options.timeout
        )


def _drop_progress(line: str) -> None:
    """Ignores a progress line, which --wait does not print."""


async def _apply_object(
    session: Session, applier: Applier, changes: ChangePrinter, obj: ApiObject
) -> list[str]:
    """Applies one object, and prints the result. Returns the error lines that it has printed, if any."""
    kind = kind_of(obj)
    if not obj.metadata.name:
        lines = [f'error: a {kind.kind} with generateName "{obj.metadata.generateName}": apply needs a name']
    else:
        try:
            if changes.is_client_dry_run:
                # Validate the object locally. The server is only asked whether the object exists.
                await validate_locally(session, applier.loaded, obj)
                try:
                    namespace = obj.metadata.namespace if kind.namespaced else ""
                    await session.client.get(kind, namespace, obj.metadata.name)
                    changes.report(obj, "configured")
                except NotFound:
                    changes.report(obj, "created")
                return []
            applied, outcome = await applier.apply(obj, dry_run=changes.is_server_dry_run)
            changes.report(applied, outcome)
            return []
        except (ApiError, Reported) as error:
            if isinstance(error, Unavailable | DeadlineExceeded):
                # Without a server, the remaining objects would fail too.
                raise
            lines = apply_error_lines(error)
    session.warn_all(lines)
    return lines


def command(apply_project: _ApplyProject = refuse_project) -> Command:
    return Command(
        "apply",
        "Create or update resources from manifests, a kustomization, a Helm chart or a Compose file. "
        "Errors are listed with their line numbers, and the objects without errors are still applied.",
        "([-f] FILENAME | -k DIRECTORY) [options]",
        (
            FILENAME,
            KUSTOMIZE,
            RECURSIVE,
            SELECTOR,
            DRY_RUN,
            OUTPUT,
            SHOW_MANAGED_FIELDS,
            FIELD_MANAGER,
            SERVER_SIDE,
            FORCE_CONFLICTS,
            Flag("wait", "Wait until workloads, pods and services are ready.", type="bool"),
            Flag("timeout", "How long --wait waits for each object. 0 means two minutes.", type="duration"),
            Flag(
                "overwrite",
                "For compatibility with kubectl. It cannot be false: the manifest's values always win.",
                type="bool",
                default=True,
            ),
            VALIDATE,
            *_PRUNE_FLAGS,
        ),
        """
        # A file, a folder, or standard input
        orchestra apply -f web.yaml
        orchestra apply -f manifests/
        cat web.yaml | orchestra apply -f -
        # A kustomization, and a Helm chart's folder or archive
        orchestra apply -k overlays/production
        orchestra apply ./chart
        # A Compose project, with a second file that overrides the first
        orchestra apply -f compose.yaml -f production.yaml --wait
        # Validate on the server, and store nothing
        orchestra apply -f web.yaml --dry-run=server
        # Own the manifest's fields as the manager "ci", and fail on conflicts with other managers
        orchestra apply --server-side --field-manager=ci -f web.yaml
        # Also delete previously applied objects with this label that are no longer in the folder
        orchestra apply -f manifests/ --prune -l app=web
        """,
        partial(_apply, apply_project),
        takes_files=True,
    )


async def _kinds_to_prune(session: Session) -> list[Kind]:
    """Checks the flags. Returns the kinds to prune, none without --prune. Raises: UsageError, ApiError.

    As in kubectl, an applied object is recognized by its last-applied-configuration annotation.
    """
    options = session.options
    if options.all and options.selector:
        raise UsageError("cannot set --all and --selector at the same time")
    if not options.prune:
        return []
    if not (options.all or options.selector):
        raise UsageError("--prune needs a selector: -l LABEL=VALUE, or --all for everything that was applied")
    if options.server_side:
        raise UsageError("--prune finds objects by the annotation that only a client-side apply writes")
    kinds = []
    for word in options.prune_allowlist:
        if word.count("/") != 2:
            raise UsageError(
                f'invalid --prune-allowlist "{word}": write GROUP/VERSION/KIND, as core/v1/Secret'
            )
        group, version, name = word.split("/")
        kind_name = name if group in ("", "core") else f"{name}.{version}.{group}"
        kinds.append(await with_custom_kinds(session, partial(parse_kind, kind_name)))
    default_kinds = [BY_PLURAL[plural] for plural in _DEFAULT_RESOURCES.split()]
    # With -n, cluster-scoped kinds are left alone. kubectl 1.34 still prunes them, but calls that deprecated.
    has_namespace_flag = session.settings.is_namespace_explicit
    return kinds or [kind for kind in default_kinds if kind.namespaced or not has_namespace_flag]


async def prune(
    session: Session, changes: ChangePrinter, kinds: Sequence[Kind], kept: Sequence[ApiObject]
) -> None:
    """Deletes the previously applied objects of these kinds, except `kept`, the objects just applied.

    Namespaced kinds are searched only in the namespaces that contain an object of `kept`.
    """
    kept_identities = {_identity(obj) for obj in kept}
    namespaces = sorted({obj.metadata.namespace for obj in kept if kind_of(obj).namespaced})
    # Keep these namespaces too: deleting one would delete the objects that were just applied.
    kept_identities |= {(NAMESPACE.resource, "", name) for name in namespaces}
    for kind in kinds:
        for namespace in namespaces if kind.namespaced else ("",):
            for obj in (await session.client.list(kind, namespace, labels=session.options.selector)).items:
                if LAST_APPLIED not in obj.metadata.annotations or _identity(obj) in kept_identities:
                    continue
                try:
                    if not changes.is_client_dry_run:
                        await session.client.delete(
                            *target_of(obj), uid=obj.metadata.uid, dry_run=changes.is_server_dry_run
                        )
                except NotFound:
                    continue
                changes.report(obj, "pruned")


def _identity(obj: ApiObject) -> tuple[str, str, str]:
    """Returns the resource, namespace and name, which identify an object in any API version."""
    kind = kind_of(obj)
    return kind.resource, obj.metadata.namespace if kind.namespaced else "", obj.metadata.name
