"""Finds what a bare name means in `orchestra why NAME`, if no pod has that name."""

import difflib
import re
import shlex
from collections.abc import Sequence
from contextlib import suppress
from typing import Final

from orchestra.base.errors import ApiError, Forbidden
from orchestra.cli.session import Session
from orchestra.objects import kinds
from orchestra.objects.kinds import ApiObject, Kind
from orchestra.objects.names import dns_label
from orchestra.objects.pods.start_order import PROJECT_LABEL, SERVICE_LABEL
from orchestra.objects.workloads.deleted_pods import outcome_of

_WORKLOADS: Final[tuple[Kind, ...]] = (
    kinds.DEPLOYMENT,
    kinds.STATEFUL_SET,
    kinds.DAEMON_SET,
    kinds.CRON_JOB,
    kinds.JOB,
)
_OTHERS: Final[tuple[Kind, ...]] = (kinds.INGRESS, kinds.SERVICE, kinds.PERSISTENT_VOLUME_CLAIM, kinds.POD)
_NAME_LABELS: Final = (
    SERVICE_LABEL,
    PROJECT_LABEL,
    "app.kubernetes.io/instance",
    "app.kubernetes.io/name",
    "app",
)
_LABEL_VALUE: Final = re.compile(r"[A-Za-z0-9]([-\w]{0,61}[A-Za-z0-9])?", re.ASCII)
_LISTED_MAX: Final = 500


async def _list(
    session: Session, listed: Sequence[Kind], namespace: str, *, labels: str = "", fields: str = ""
) -> list[ApiObject]:
    """Lists those of the kinds that the user may list."""

    async def of_kind(kind: Kind) -> Sequence[ApiObject]:
        try:
            page = await session.client.list(kind, namespace, labels=labels, fields=fields, limit=_LISTED_MAX)
        except Forbidden:
            return ()
        return page.items

    return [obj for items in await session.gather(map(of_kind, listed)) for obj in items]


async def _applications(session: Session, namespace: str, labels: str = "") -> list[ApiObject]:
    return [
        each
        for each in await _list(session, _WORKLOADS, namespace, labels=labels)
        if all(owner.kind != kinds.CRON_JOB.kind for owner in each.metadata.ownerReferences)
    ]


async def _find_in(session: Session, namespace: str, name: str) -> list[ApiObject]:
    """Prefers workloads, because their explanations include their Services and routes."""
    named = f"metadata.name={name}"
    found = await _list(session, _WORKLOADS, namespace, fields=named)
    for label in _NAME_LABELS:
        found = found or await _applications(session, namespace, f"{label}={name}")
    return found or await _list(session, _OTHERS, namespace, fields=named)


async def find_by_name(session: Session, name: str) -> list[ApiObject]:
    """Returns the objects of the first meaning that has any. Without -n, it searches all namespaces."""
    if not _LABEL_VALUE.fullmatch(name):
        return []
    found = await _find_in(session, session.namespace, name)
    found = found or await _list(session, [kinds.NODE], "", fields=f"metadata.name={name}")
    if found or session.settings.is_namespace_explicit:
        return found
    is_namespace_name = not dns_label(name)
    found = await _applications(session, name) if is_namespace_name else []
    return found or await _find_in(session, "", name)


async def not_found_hint(session: Session, name: str) -> str:
    """Returns what to try after `find_by_name` has found nothing."""
    with suppress(ApiError):
        for pod in (await session.client.deleted_pods(session.namespace, name=name)).pods:
            command = shlex.join(["orchestra", "logs", name, "-n", pod.namespace, *session.cluster_flags])
            return f"That pod was deleted ({outcome_of(pod)}). Read what it printed: {command}"
        # ttlSecondsAfterFinished deletes a failed Job too.
        for pod in (await session.client.deleted_pods(session.namespace, workload=f"Job/{name}")).pods:
            words = ["orchestra", "logs", f"job/{name}", "-n", pod.namespace, *session.cluster_flags]
            return f"That Job was deleted ({outcome_of(pod)}). Read what it printed: {shlex.join(words)}"
    scope = session.namespace if session.settings.is_namespace_explicit else ""
    known = await _applications(session, scope) or await _applications(session, session.namespace)
    text = "No application, Service or node that you may list has that name either."
    if not session.settings.is_namespace_explicit and not known:
        text += " If your roles are in another namespace, name it with -n."
    for similar in difflib.get_close_matches(name, {each.metadata.name for each in known}, n=1, cutoff=0.7):
        return f'{text} Did you mean "{similar}"?'
    return f"{text} `{shlex.join(['orchestra', 'status', *session.cluster_flags])}` lists the applications."
