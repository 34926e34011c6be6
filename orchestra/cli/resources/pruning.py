"""`apply --prune` deletes what an earlier apply has made and the manifests no longer have."""

from collections.abc import Sequence
from functools import partial
from typing import Final

from orchestra.base.errors import NotFound, UsageError
from orchestra.cli.flags import Flag
from orchestra.cli.resources.arguments import kind_word, with_custom_kinds
from orchestra.cli.resources.changes import Changes
from orchestra.cli.resources.finding import target_of
from orchestra.cli.session import Session
from orchestra.objects.kinds import BY_PLURAL, NAMESPACE, ApiObject, Kind, kind_of
from orchestra.objects.ownership.last_applied import LAST_APPLIED

FLAGS: Final = (
    Flag("prune", "Delete applied objects that match -l or --all and are in no manifest.", shape="bool"),
    Flag("all", "With --prune: objects with any labels.", shape="bool"),
    Flag(
        "prune-allowlist",
        "With --prune: these kinds, as core/v1/ConfigMap or example.com/v1/Widget.",
        shape="list",
    ),
)
# kubectl's list.
_USUAL: Final = (
    "configmaps endpoints persistentvolumeclaims pods replicationcontrollers secrets services jobs cronjobs "
    "ingresses daemonsets deployments replicasets statefulsets namespaces persistentvolumes"
)


async def kinds_to_prune(session: Session) -> list[Kind]:
    """The kinds that the flags name; none without --prune. Raises: UsageError, ApiError."""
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
        named = name if group in ("", "core") else f"{name}.{version}.{group}"
        kinds.append(await with_custom_kinds(session, partial(kind_word, named)))
    usual = [BY_PLURAL[plural] for plural in _USUAL.split()]
    # kubectl 1.34 still prunes kinds without a namespace despite -n, and warns that this will end.
    return kinds or [kind for kind in usual if kind.namespaced or not session.settings.namespace_given]


async def prune(session: Session, changes: Changes, kinds: Sequence[Kind], kept: Sequence[ApiObject]) -> None:
    """Deletes the other applied objects of the kinds, in the namespaces of `kept`."""
    places = {_place(obj) for obj in kept}
    namespaces = sorted({obj.metadata.namespace for obj in kept if kind_of(obj).namespaced})
    # A namespace would take the objects that were just applied with it.
    places |= {(NAMESPACE.resource, "", name) for name in namespaces}
    for kind in kinds:
        for namespace in namespaces if kind.namespaced else ("",):
            for obj in (await session.client.list(kind, namespace, labels=session.options.selector)).items:
                if LAST_APPLIED not in obj.metadata.annotations or _place(obj) in places:
                    continue
                try:
                    if not changes.client_only:
                        await session.client.delete(
                            *target_of(obj), uid=obj.metadata.uid, dry_run=changes.server_only
                        )
                except NotFound:
                    continue
                changes.report(obj, "pruned")


def _place(obj: ApiObject) -> tuple[str, str, str]:
    kind = kind_of(obj)
    return kind.resource, obj.metadata.namespace * kind.namespaced, obj.metadata.name
