"""Extends ratcheting to the writes that copy stored values: those of controllers, and rollbacks."""

import re
from functools import partial
from typing import Any, Final

from orchestra.apiserver.admission.contract import CREATE, UPDATE, Plugin, Request
from orchestra.apiserver.admission.lookups import LookupCache, LookupPlugin
from orchestra.base.errors import Violation
from orchestra.objects.generic import ratchet
from orchestra.objects.generic.templates import template_of
from orchestra.objects.generic.validation import stored_violations, template_violations
from orchestra.objects.kinds import (
    CONTROLLER_REVISION,
    DAEMON_SET,
    DEPLOYMENT,
    ENDPOINT_SLICE,
    ENDPOINTS,
    JOB,
    POD,
    REPLICA_SET,
    STATEFUL_SET,
    ApiObject,
)
from orchestra.objects.own_names import INVALID_TEMPLATE
from orchestra.objects.pods.admission import exemptions
from orchestra.pb import core

_COPIED_INTO_ENDPOINTS: Final = re.compile(r"\.(ip|addresses\[\d+\]|appProtocol)$")
# The first format of the store in which workloads have their exemptions.
_EXEMPTIONS_FORMAT: Final = 8


async def is_exempt(lookups: LookupCache, request: Request[core.Pod], field: str) -> bool:
    """Whether a new pod may have a field's value although Kubernetes refuses it. See `exemptions.py`."""
    workload = request.write_options.made_from
    if workload is None:
        return False
    if exemptions.is_exempt(workload, field, getattr(request.obj.spec, field)):
        return True
    # During a rolling upgrade, the migration waits for the last master.
    return await lookups.store_format() < _EXEMPTIONS_FORMAT


async def _revision_templates(lookups: LookupCache, workload: ApiObject) -> list[core.PodTemplateSpec]:
    """Returns the templates that a workload has had, and to which it can be rolled back."""
    from orchestra.objects.workloads.controller_revisions import owned_revisions, template_in
    from orchestra.objects.workloads.revisions import owned_replica_sets

    namespace = workload.metadata.namespace
    if isinstance(workload, DEPLOYMENT.message):
        sets = await lookups.list_uncached(REPLICA_SET, namespace)
        return [each.spec.template for each in owned_replica_sets(workload, sets)]
    if isinstance(workload, STATEFUL_SET.message | DAEMON_SET.message):
        revisions = owned_revisions(workload, await lookups.list_uncached(CONTROLLER_REVISION, namespace))
        genuine = (each for each in revisions if INVALID_TEMPLATE not in each.metadata.annotations)
        return list(filter(None, map(template_in, genuine)))
    return []


class StoredTemplates(LookupPlugin[ApiObject]):
    """Excuses the violations that a write takes over from a stored object, or from one of its revisions.

    The source of a create is `WriteOptions.made_from`, and never an ownerReference, which anybody can write.
    """

    operations = (CREATE, UPDATE)
    subresources = ("", "status")

    async def excuse(self, request: Request[ApiObject], violations: list[Violation]) -> list[Violation]:
        source = request.write_options.made_from
        if request.subresource:
            # A controller copies parts of a spec into the status, as in a ResourceClaim's allocation.
            source = None if request.write_options.manager else request.old
        elif request.old is not None:
            return await self._excuse_rollback(request, violations)
        if source is None:
            return violations
        inherited = await request.run_pure_step(partial(stored_violations, source))
        violations = ratchet.not_inherited(violations, inherited)
        if not violations:
            return []
        # During a rollout, a StatefulSet also creates pods of its previous revision.
        for template in await _revision_templates(self._lookups, source):
            inherited = await request.run_pure_step(partial(template_violations, template))
            violations = ratchet.not_inherited(violations, inherited)
        return violations

    async def _excuse_rollback(
        self, request: Request[ApiObject], violations: list[Violation]
    ) -> list[Violation]:
        from orchestra.objects.workloads.templates import same_template

        wanted = template_of(request.obj)
        if wanted is None:
            return violations
        for template in await _revision_templates(self._lookups, request.existing):
            if await request.run_pure_step(partial(same_template, template, wanted)):
                inherited = await request.run_pure_step(partial(template_violations, template))
                outside = [each for each in violations if not each.path.startswith("spec.template.")]
                inside = [each for each in violations if each.path.startswith("spec.template.")]
                return outside + ratchet.not_inherited(inside, inherited)
        return violations


class ExemptWorkloads(LookupPlugin[ApiObject]):
    """Passes exemptions on to the workloads that a controller creates, and applies the one for nodeName."""

    kinds = (JOB, POD, REPLICA_SET)

    async def mutate(self, request: Request[ApiObject]) -> None:
        if request.kind is not POD and request.write_options.made_from is not None:
            exemptions.copy_exemptions(request.write_options.made_from, request.obj)

    async def excuse(self, request: Request[Any], violations: list[Violation]) -> list[Violation]:
        others = [each for each in violations if each.path != "spec.nodeName"]
        if len(others) < len(violations) and await is_exempt(self._lookups, request, "nodeName"):
            return others
        return violations


class DerivedEndpoints(Plugin[ApiObject]):
    """Excuses the addresses and protocols that controllers copy from pods, nodes, Services and Endpoints.

    On a cluster of one machine, the real address of a pod or a master may be a loopback address.
    """

    kinds = (ENDPOINTS, ENDPOINT_SLICE)
    operations = (CREATE, UPDATE)

    async def excuse(self, request: Request[ApiObject], violations: list[Violation]) -> list[Violation]:
        if request.write_options.manager:
            return violations
        return [each for each in violations if not _COPIED_INTO_ENDPOINTS.search(each.path)]
