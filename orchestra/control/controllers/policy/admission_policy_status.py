"""The ValidatingAdmissionPolicy status controller: type-checks the CEL expressions of each policy.

It writes the warnings to `status.typeChecking`, once for each generation of the policy.
"""

import copy
from functools import partial

from orchestra.aio.loading import import_in_thread
from orchestra.aio.long_work import compute_in_thread
from orchestra.aio.workqueue import WorkQueue
from orchestra.control.controllers.framework.contract import DONE, ControllerContext, ReconcileResult
from orchestra.control.controllers.framework.writes import OwnWrites
from orchestra.informers import latest
from orchestra.objects.kinds import VALIDATING_ADMISSION_POLICY
from orchestra.pb import admissionregistration


class PolicyStatusReconciler:
    """Type-checks policies. The keys of its work queue are the policies' names."""

    def __init__(self, context: ControllerContext) -> None:
        self.queue: WorkQueue[str] = WorkQueue(rng=context.rng)
        self._kinds = context.objects.kinds
        self._writes: OwnWrites[str] = OwnWrites(context.objects)
        self._policies = context.informers.of(VALIDATING_ADMISSION_POLICY)
        self.informers = (self._policies,)
        self._policies.subscribe(self._changed)

    def _changed(
        self,
        old: admissionregistration.ValidatingAdmissionPolicy | None,
        new: admissionregistration.ValidatingAdmissionPolicy | None,
    ) -> None:
        self.queue.add(latest(old, new).metadata.name)

    def all_keys(self) -> list[str]:
        return [each.metadata.name for each in self._policies.list()]

    async def reconcile(self, key: str) -> ReconcileResult:
        """Checks a policy whose spec is newer than its status."""
        await self._writes.wait_until_cached(key, self._policies)
        policy = self._policies.get(namespace="", name=key)
        if policy is None or policy.status.observedGeneration >= policy.metadata.generation:
            return DONE
        await import_in_thread("orchestra.objects.expressions.type_checking")
        from orchestra.objects.expressions.type_checking import resources_to_check, type_check

        # The expressions are checked against the schemas of the resources that the policy's rules and
        # paramKind name.
        matched_resources, param_resource = resources_to_check(policy.spec, self._kinds)
        status = copy.deepcopy(policy.status)
        status.observedGeneration = policy.metadata.generation
        # Calls with the same `queue_name` run one at a time, so type checks cannot fill the thread pool.
        checked = await compute_in_thread(
            partial(type_check, policy.spec, matched_resources, param_resource),
            queue_name="type-checking",
        )
        status.typeChecking.CopyFrom(checked)
        await self._writes.write_status(key, policy, status)
        return DONE
