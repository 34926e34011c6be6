"""Implements `apply --prune`, which deletes objects that were applied earlier and are in no manifest now.

As in kubectl, an applied object is recognized by its last-applied-configuration annotation.
"""

from collections.abc import Sequence
from functools import partial
from typing import Final

from orchestra.base.errors import NotFound, UsageError
from orchestra.cli.flags import Flag
from orchestra.cli.resources.arguments import parse_kind, with_custom_kinds
from orchestra.cli.resources.changes import ChangePrinter
from orchestra.cli.resources.finding import target_of
from orchestra.cli.session import Session
from orchestra.objects.kinds import BY_PLURAL, NAMESPACE, ApiObject, Kind, kind_of
from orchestra.objects.ownership.last_applied import LAST_APPLIED

FLAGS: Final = (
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


async def kinds_to_prune(session: Session) -> list[Kind]:
    """Checks the flags. Returns the kinds to prune, none without --prune. Raises: UsageError, ApiError."""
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
