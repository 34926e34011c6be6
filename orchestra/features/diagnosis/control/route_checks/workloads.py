"""Finds the workloads behind a Service that has no pods."""

from collections.abc import Sequence
from typing import Final, cast

from orchestra.aio.time_slicing import yield_if_due
from orchestra.features.diagnosis.control import health
from orchestra.features.diagnosis.control.addresses import selects
from orchestra.features.diagnosis.control.formatting import NAMES_COMPARED_MAX, command, sentence
from orchestra.features.diagnosis.control.permissions import listing
from orchestra.features.diagnosis.control.route_checks import selectors
from orchestra.features.diagnosis.control.route_checks.observations import GRACE_NS, Cause, Observation
from orchestra.informers import Informers
from orchestra.objects import kinds
from orchestra.objects.kinds import kind_of
from orchestra.objects.kinds.families import RevisionedObject
from orchestra.objects.pods.start_order import SERVICE_LABEL
from orchestra.objects.selectors import selector_from_map
from orchestra.objects.times import ns_of
from orchestra.objects.traffic.indexes import LabelIndex
from orchestra.objects.workloads.applications import ObjectName
from orchestra.objects.workloads.rollouts import progress_of
from orchestra.objects.workloads.scale_to_zero import waking_replicas
from orchestra.pb import core
from orchestra.pb import insight_v1_pb2 as pb

_SELECTED_MAX: Final = 500
_WORKLOADS: Final[tuple[kinds.Kind[RevisionedObject], ...]] = (
    kinds.DEPLOYMENT,
    kinds.STATEFUL_SET,
    kinds.DAEMON_SET,
)


class ServiceWorkloads:
    """Serves one pass over the Services, during which it caches an index."""

    def __init__(self, informers: Informers, now_ns: int) -> None:
        self._informers = informers
        self._now_ns = now_ns
        # By namespace: its workloads, by the labels of their templates.
        self._workloads: dict[str, LabelIndex[ObjectName]] = {}

    async def selected_by(self, service: core.Service) -> list[RevisionedObject]:
        """Returns up to _SELECTED_MAX workloads whose pod templates a Service's selector matches."""
        namespace = service.metadata.namespace
        if (index := self._workloads.get(namespace)) is None:
            index = self._workloads[namespace] = LabelIndex[ObjectName]()
            for kind in _WORKLOADS:
                for name in self._informers.of(kind).names(namespace):
                    await yield_if_due(for_response=True)
                    if (found := self._informers.find(kind, namespace, name)) is not None:
                        index.add(ObjectName.of(found), namespace, dict(found.spec.template.metadata.labels))
        selector = selector_from_map(service.spec.selector)
        workloads = []
        # `candidates` may include workloads that do not match, so the selector is checked again below.
        for each in index.candidates(namespace, selector)[:_SELECTED_MAX]:
            await yield_if_due(for_response=True)
            # `each.workload` is always set in this index.
            if not each.workload:
                continue
            found = self._informers.find(
                cast("kinds.Kind[RevisionedObject]", each.workload), namespace, each.name
            )
            if found is not None and selector.matches(found.spec.template.metadata.labels):
                workloads.append(found)
        return workloads

    async def wrong_selector(self, service: core.Service) -> Observation | None:
        """Returns a fault if a Service without pods was evidently meant for a certain workload."""
        # An operator's Service may select a role that no pod has yet, and Compose's a stopped service.
        if service.metadata.ownerReferences or SERVICE_LABEL in service.metadata.labels:
            return None
        workload = await self._intended_workload(service)
        if workload is None:
            return None
        is_recent = self._now_ns < ns_of(service.metadata.creationTimestamp) + GRACE_NS
        return selectors.wrong_selector(service, workload, is_recent=is_recent)

    async def _intended_workload(self, service: core.Service) -> RevisionedObject | None:
        """Returns the workload of the Service's name, or else one with similar labels and no Service."""
        namespace = service.metadata.namespace
        for kind in _WORKLOADS:
            if (found := self._informers.find(kind, namespace, service.metadata.name)) is not None:
                return None if selectors.may_select_role(service, found) else found
        if not service.spec.selector:
            return None
        for kind in _WORKLOADS:
            for name in self._informers.of(kind).names(namespace)[:NAMES_COMPARED_MAX]:
                await yield_if_due(for_response=True)
                found = self._informers.find(kind, namespace, name)
                if (
                    found is not None
                    and selectors.nearly_selects(service, found)
                    and not await self._has_service(found)
                ):
                    return found
        return None

    async def _has_service(self, workload: RevisionedObject) -> bool:
        namespace = workload.metadata.namespace
        for name in self._informers.of(kinds.SERVICE).names(namespace):
            await yield_if_due(for_response=True)
            service = self._informers.find(kinds.SERVICE, namespace, name)
            if service is not None and selects(service, workload.spec.template.metadata.labels):
                return True
        return False


def explain_no_pods(workloads: Sequence[RevisionedObject]) -> Observation:
    """Explains a Service whose selector matches these workloads, but matches no running or starting pod."""
    workload = max(workloads, key=lambda each: (progress_of(each).wanted, waking_replicas(each)))
    name = ObjectName.of(workload)
    what = f"The {name.kind} {name.name}"
    permissions = (listing(kind_of(workload), name.namespace),)
    if failure := health.failure_message(workload):
        text = f"{what} cannot create its pods. {sentence(failure)}"
        return Observation(pb.BAD, text, permissions, cause=Cause.UNREADY_PODS)
    if progress_of(workload).wanted:
        return Observation(pb.BUSY, f"{what} is about to create its pods.", permissions, is_minor=True)
    if waking_replicas(workload):
        return Observation(pb.IDLE, "Its pods sleep, and wake at a connection.", permissions)
    if kind_of(workload) is kinds.DAEMON_SET:
        return Observation(
            pb.IDLE,
            f"{what} wants a pod on no node, so the Service cannot answer.",
            permissions,
            cause=Cause.SCALED_TO_ZERO,
        )
    text = f"{what} is scaled to zero, so the Service cannot answer."
    command_line = command("scale", name, "--replicas=1")
    return Observation(
        pb.IDLE,
        text,
        permissions,
        "Scale it up, unless that is intended.",
        command_line,
        cause=Cause.SCALED_TO_ZERO,
    )
