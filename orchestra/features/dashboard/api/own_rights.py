"""Answers GET /rights/v1/own, from which the page learns where its user has roles, and when they change."""

import hashlib
from itertools import islice
from typing import Final

from orchestra.aio.rpc.web import HttpResponse, json_reply
from orchestra.api.rest.calls import RestCall
from orchestra.api.rest.routes import Routes
from orchestra.security.access.calls import CALLER
from orchestra.security.access.filters.gate import Gate

# Any namespace's admin can add bindings that name the caller.
_BINDINGS_MAX: Final = 2000


def add_own_rights(routes: Routes, gate: Gate) -> None:
    """The response has `namespaces`, in which a RoleBinding grants the caller something, and `version`."""

    async def answer(call: RestCall) -> HttpResponse:
        authorizer = gate.authorizer
        authorizer.cache_roles()
        await authorizer.catch_up()
        namespaces = set()
        versions = []
        for binding in islice(authorizer.all_bindings(CALLER.get().user), _BINDINGS_MAX):
            if role := authorizer.role_of(binding):
                namespaces.add(binding.metadata.namespace)
                versions.append(f"{binding.metadata.uid}/{role.metadata.resourceVersion}")
        version = hashlib.sha256(" ".join(sorted(versions)).encode()).hexdigest()[:16]
        return json_reply({"namespaces": sorted(namespaces - {""}), "version": version})

    routes.add_non_resource("/rights/v1/own", answer, checks_rights=True)
