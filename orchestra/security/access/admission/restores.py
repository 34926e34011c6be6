"""Lets a restore bring back objects that were stored invalid, and keeps new ones from posing as such."""

from functools import partial
from typing import TYPE_CHECKING

from orchestra.apiserver.admission.contract import CREATE, UPDATE, Plugin, Request
from orchestra.base.errors import Violation
from orchestra.objects.generic.validation import stored_violations, template_violations
from orchestra.objects.kinds import CONTROLLER_REVISION, ApiObject
from orchestra.objects.own_names import INVALID_TEMPLATE, RESTORER
from orchestra.objects.pods.admission.exemptions import WORKLOAD_KINDS, copy_exemptions
from orchestra.security.access.calls import CALLER
from orchestra.security.access.filters.gate import Gate
from orchestra.security.auth.model import EVERYTHING

if TYPE_CHECKING:
    from orchestra.pb import apps


async def _is_restore(gate: Gate, request: Request) -> bool:
    """Whether a write comes from a backup.

    The master cannot verify that. So the caller must be a cluster-admin, who could as well replace the store.
    """
    return request.write_options.manager == RESTORER and await gate.allows(CALLER.get().user, EVERYTHING)


class RestoredObjects(Plugin[ApiObject]):
    """Excuses the violations of an object from a backup, with a warning for each."""

    operations = (CREATE, UPDATE)
    subresources = ("", "status")
    needs_caller = True

    def __init__(self, gate: Gate) -> None:
        self._gate = gate

    async def excuse(self, request: Request[ApiObject], violations: list[Violation]) -> list[Violation]:
        if not await _is_restore(self._gate, request):
            return violations
        saved = await request.run_pure_step(partial(stored_violations, request.obj))
        # The name and the namespace make the object's key, and a restore can change them.
        excused = {each for each in saved if each.path not in ("metadata.name", "metadata.namespace")}
        for each in violations:
            if each in excused:
                request.warn_if_stored(f'{request.kind.singular} "{request.name}" is invalid: {each}')
        return [each for each in violations if each not in excused]


class KeptExemptions(Plugin[ApiObject]):
    """Keeps clients from adding, changing or dropping a workload's exemptions, except by a restore."""

    kinds = WORKLOAD_KINDS
    operations = (CREATE, UPDATE)
    subresources = ("", "status")
    needs_caller = True

    def __init__(self, gate: Gate) -> None:
        self._gate = gate

    async def mutate(self, request: Request[ApiObject]) -> None:
        if not await _is_restore(self._gate, request):
            copy_exemptions(request.old, request.obj)


class ForeignRevisions(Plugin["apps.ControllerRevision"]):
    """Marks a ControllerRevision that a client creates with an invalid template, so that it excuses nothing.

    Kubernetes accepts any data in a revision, and the mark cannot be removed.
    """

    kinds = (CONTROLLER_REVISION,)
    operations = (CREATE, UPDATE)
    needs_caller = True

    def __init__(self, gate: Gate) -> None:
        self._gate = gate

    async def mutate(self, request: "Request[apps.ControllerRevision]") -> None:
        if request.old is not None:
            is_marked = INVALID_TEMPLATE in request.old.metadata.annotations
        else:
            is_invalid = await request.run_pure_step(partial(_has_invalid_template, request.obj))
            is_marked = is_invalid and not await _is_restore(self._gate, request)
        if is_marked:
            request.obj.metadata.annotations[INVALID_TEMPLATE] = "true"


def _has_invalid_template(revision: "apps.ControllerRevision") -> bool:
    from orchestra.objects.workloads.controller_revisions import template_in

    template = template_in(revision)
    return template is not None and bool(template_violations(template))
