"""Writes `status.typeChecking` of each ValidatingAdmissionPolicy, once for each generation."""

import copy
from functools import partial

from orchestra.aio.loading import import_in_thread
from orchestra.aio.long_work import compute_in_thread
from orchestra.aio.workqueue import WorkQueue
from orchestra.control.controllers.framework.contract import DONE, ControllerContext, ReconcileResult
from orchestra.control.controllers.framework.writes import OwnWrites
from orchestra.objects.kinds import VALIDATING_ADMISSION_POLICY
from orchestra.pb import admissionregistration
from orchestra.store.informer import latest


class PolicyStatusReconciler:
    """Checks the types in policies' expressions. Its keys are their names."""

    def __init__(self, context: ControllerContext) -> None:
        self.queue: WorkQueue[str] = WorkQueue(rng=context.objects.rng)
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
        """Every policy."""
        return [each.metadata.name for each in self._policies.list()]

    async def reconcile(self, key: str) -> ReconcileResult:
        """Checks a policy whose spec is newer than its status."""
        await self._writes.wait_until_cached(key, self._policies)
        policy = self._policies.get("", key)
        if policy is None or policy.status.observedGeneration >= policy.metadata.generation:
            return DONE
        checking = await import_in_thread("orchestra.objects.expressions.type_checking")
        forms = checking.forms_to_check(policy.spec, self._kinds)
        status = copy.deepcopy(policy.status)
        status.observedGeneration = policy.metadata.generation
        checked = await compute_in_thread(partial(checking.type_check, policy.spec, *forms), "type-checking")
        status.typeChecking.CopyFrom(checked)
        await self._writes.write_status(key, policy, status)
        return DONE
