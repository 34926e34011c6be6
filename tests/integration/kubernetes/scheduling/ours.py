"""Takes the writes that real Kubernetes has had into our scheduler's view, and compares the verdicts."""

from collections.abc import Callable, Iterator, Sequence
from typing import Any, NamedTuple

from orchestra.control.scheduling.algorithm.cycle import SchedulingCycle
from orchestra.control.scheduling.model.cluster_view import ClusterView
from orchestra.control.scheduling.model.pod_shape import PodShape, shape_of
from orchestra.objects.generic.defaults import set_defaults
from orchestra.objects.generic.documents import object_of
from orchestra.objects.generic.lifecycle import prepare_create
from orchestra.objects.generic.validation import validate_create
from orchestra.objects.kinds import NAMESPACE, NODE, POD
from orchestra.objects.kinds.resources import Resource
from orchestra.pb import core
from tests.integration.kubernetes.scheduling.cases import Change, Manifest, Stage
from tests.integration.kubernetes.scheduling.real_scheduler import Verdict

_FORMS = {kind.kind: Resource(kind) for kind in (NAMESPACE, NODE, POD)}
_REPLICAS = 4


class Seen(NamedTuple):
    """A stage on real Kubernetes: the object after each of its changes, and the verdict on each of its pods."""

    stage: Stage
    written: Sequence[Manifest]
    verdicts: Sequence[Verdict]


def decoded(document: Manifest) -> Any:
    return object_of(_FORMS[document["kind"]], document).message


def created(document: Manifest) -> Any:
    """The object that our API stores for a manifest."""
    obj = decoded(document)
    set_defaults(obj)
    obj = prepare_create(obj, now_ns=10**18, uid=obj.metadata.name, name_suffix="")
    assert not validate_create(obj), document
    return obj


class Ours:
    """One view and one cycle for a whole history, so that what they remember is compared too.

    `fault` spoils each pod before the scheduler sees it.
    """

    def __init__(self, fault: Callable[[core.Pod], object] = lambda pod: None) -> None:
        self._fault = fault
        self._view = ClusterView()
        self._cycle = SchedulingCycle(self._view)

    def differences(self, history: Sequence[Seen]) -> Iterator[str]:
        for number, seen in enumerate(history):
            for change, written in zip(seen.stage.changes, seen.written, strict=True):
                self._apply(change, written)
            for document, verdict in zip(seen.stage.pods, seen.verdicts, strict=True):
                for text in self._differences(created(document), verdict):
                    yield f"stage {number}, pod {document['metadata']['name']}: {text}"

    def _apply(self, change: Change, written: Manifest) -> None:
        kind, name = change.manifest["kind"], change.manifest["metadata"]["name"]
        if change.verb == "delete":
            (self._view.remove_node if kind == "Node" else self._view.release)(name)
            return
        obj = created(change.manifest) if change.verb == "create" else decoded(written)
        if kind == "Namespace":
            self._view.set_namespace(name, dict(obj.metadata.labels))
        elif kind == "Node":
            self._view.set_node(obj)
        else:
            self._fault(obj)
            self._view.place(name, obj.spec.nodeName, shape_of(obj))

    def _differences(self, pod: core.Pod, verdict: Verdict) -> Iterator[str]:
        self._fault(pod)
        shape = shape_of(pod)
        refusals = self._refusals(shape)
        if {name for name, why in refusals.items() if why is None} != verdict.feasible:
            yield f"kube-scheduler has {sorted(verdict.feasible)} ({verdict.message}), and we have {refusals}"
        # A choice does not filter all nodes. It must agree with the filters while replicas come and go.
        for number in range(_REPLICAS):
            chosen, refusals = self._cycle.choose(shape).node, self._refusals(shape)
            if chosen not in ([name for name, why in refusals.items() if why is None] or [None]):
                yield f"replica {number} goes to {chosen}, though our filters say {refusals}"
            if chosen is None:
                break
            self._view.place(f"replica-{number}", chosen, shape)
        for number in range(_REPLICAS):
            self._view.release(f"replica-{number}")

    def _refusals(self, shape: PodShape) -> dict[str, str | None]:
        return {name: self._cycle.rejection_reason(shape, node) for name, node in self._view.nodes.items()}
