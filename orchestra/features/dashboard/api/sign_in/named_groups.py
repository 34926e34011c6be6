"""Chooses the groups for an application's session cookie, for a user whose groups do not all fit.

A proxy needs only the groups that the annotation `orchestra.dev/sign-in` names. One cookie serves all rules
of a host, and aliases and Gateways add host names to a route. So the groups of every route count, and those
of the host's own Ingresses come first.
"""

import contextlib
from collections.abc import Sequence
from typing import Any, Final

from orchestra.apiserver import ObjectStore
from orchestra.features.ingress.model.https import is_covered_by_wildcard
from orchestra.objects.kinds import INGRESS, Kind
from orchestra.objects.network.sign_in import SIGN_IN, CannotProtect, read_sign_in

_GATEWAY_GROUP: Final = "gateway.networking.k8s.io"
_PAGE_SIZE: Final = 200


async def named_groups(objects: ObjectStore, host: str, groups: Sequence[str]) -> list[str]:
    """Returns those of `groups` that a route names, the most relevant first. Raises: ApiError."""
    kinds: list[Kind[Any] | None] = [INGRESS]
    kinds += [objects.kinds.in_group(_GATEWAY_GROUP, name) for name in ("HTTPRoute", "GRPCRoute")]
    wanted = set(groups)
    at_host: set[str] = set()
    elsewhere: set[str] = set()
    for kind in filter(None, kinds):
        continue_ = ""
        while True:
            page = await objects.list(kind, limit=_PAGE_SIZE, continue_=continue_)
            for route in page.items:
                if SIGN_IN not in route.metadata.annotations:
                    continue
                hosts = [rule.host for rule in route.spec.rules] if kind is INGRESS else []
                found = at_host if host in hosts or is_covered_by_wildcard(host, hosts) else elsewhere
                # A route with an invalid annotation is not served, and its status says so.
                with contextlib.suppress(CannotProtect):
                    found.update(wanted.intersection(read_sign_in(route.metadata.annotations).groups))
            continue_ = page.continue_
            if not continue_:
                break
    return [*sorted(at_host), *sorted(elsewhere - at_host)]
