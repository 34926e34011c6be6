"""Over random clusters and pods, our feasible nodes are those of the real kube-scheduler.

ORCHESTRA_TEST_SEEDS=100..300 tries other seeds. Each has 60 cases and takes about a second.
"""

import asyncio
from collections.abc import Callable, Iterable, Iterator

import pytest

from orchestra.objects.codec import to_json
from orchestra.objects.pods.label_keys import affinity_terms
from orchestra.pb import core
from tests.integration.kubernetes.scheduling.cases import REQUIRED, history
from tests.integration.kubernetes.scheduling.ours import Ours, Seen, created, decoded
from tests.integration.kubernetes.scheduling.real_scheduler import real_scheduler
from tests.needs import needs
from tests.seeds import seeds

SEEDS = seeds(0, 11)

pytestmark = [needs("kubectl", "kube-apiserver", "etcd"), pytest.mark.timeout(600 + 10 * len(SEEDS))]


@pytest.fixture(scope="module")
def histories(tmp_path_factory) -> dict[int, list[Seen]]:
    """What real Kubernetes has made of each seed."""

    async def record() -> dict[int, list[Seen]]:
        async with real_scheduler(tmp_path_factory.mktemp("real")) as real:
            seen = {seed: [] for seed in SEEDS}
            for seed in SEEDS:
                for stage in history(seed):
                    written = await asyncio.gather(*map(real.apply, stage.changes))
                    seen[seed].append(
                        Seen(stage, written, await real.judge(stage.pods) if stage.pods else [])
                    )
            return seen

    return asyncio.run(record())


def differences(histories, *fault) -> Iterator[str]:
    for seed, seen in histories.items():
        yield from (f"seed {seed}, {text}" for text in Ours(*fault).differences(seen))


def test_the_feasible_nodes_are_those_of_kube_scheduler(histories):
    found = list(differences(histories))
    assert not found, "\n".join([f"{len(found)} differences:", *found[:10]])


def test_our_api_stores_the_same_rules_and_requests(histories):
    def rules(pod: core.Pod) -> list[object]:
        spec = pod.spec
        containers = [*spec.initContainers, *spec.containers]
        ports = [port for container in containers for port in container.ports]
        parts = spec.affinity, *spec.topologySpreadConstraints, spec.resources, *ports
        return [pod.status.qosClass, *map(to_json, (*parts, *(each.resources for each in containers)))]

    for first, *_ in histories.values():
        for document, verdict in zip(first.stage.pods, first.verdicts, strict=True):
            assert rules(created(document)) == rules(decoded(verdict.stored)), document


def test_most_pods_fit_some_nodes_and_not_all(histories):
    cases = partial = 0
    for first, *_ in histories.values():
        nodes = sum(each["kind"] == "Node" for each in first.written)
        cases += len(first.verdicts)
        partial += sum(0 < len(verdict.feasible) < nodes for verdict in first.verdicts)
    assert partial > cases / 2


def without(field: str, parts: Callable[[core.Pod], Iterable]) -> Callable[[core.Pod], None]:
    """Returns the fault of a scheduler that overlooks one field."""

    def fault(pod: core.Pod) -> None:
        for part in parts(pod):
            if any(descriptor.name == field for descriptor, _ in part.ListFields()):
                part.ClearField(field)

    return fault


def unmerged(pod: core.Pod) -> None:
    """The fault of an API server that leaves label keys out of selectors."""
    for term in (*affinity_terms(pod.spec), *pod.spec.topologySpreadConstraints):
        expressions = term.labelSelector.matchExpressions
        keys = {*term.matchLabelKeys, *getattr(term, "mismatchLabelKeys", ())}
        for expression in [each for each in expressions if each.key in keys]:
            expressions.remove(expression)
        term.ClearField("matchLabelKeys")


_OVERLOOKED: dict[str, tuple[Callable[[core.Pod], Iterable], str]] = {
    "metadata": (lambda pod: [pod.metadata], "deletionTimestamp"),
    "spec": (lambda pod: [pod.spec], "nodeSelector tolerations overhead resources initContainers"),
    "status": (lambda pod: [pod.status], "containerStatuses"),
    "container": (lambda pod: pod.spec.containers, "ports"),
    "initContainer": (lambda pod: pod.spec.initContainers, "restartPolicy ports"),
    "affinity": (lambda pod: [pod.spec.affinity], "nodeAffinity podAffinity"),
    "bound": (lambda pod: [pod.spec.affinity.podAntiAffinity] if pod.spec.nodeName else [], REQUIRED),
    "new": (lambda pod: [] if pod.spec.nodeName else [pod.spec.affinity.podAntiAffinity], REQUIRED),
    "term": (lambda pod: affinity_terms(pod.spec), "namespaces namespaceSelector"),
    "spread": (
        lambda pod: pod.spec.topologySpreadConstraints,
        "minDomains nodeAffinityPolicy nodeTaintsPolicy",
    ),
}
FAULTS = {
    f"{name}.{field}": without(field, parts)
    for name, (parts, fields) in _OVERLOOKED.items()
    for field in fields.split()
} | {"label keys": unmerged}


@pytest.mark.parametrize("name", FAULTS)
def test_the_cases_show_a_planted_fault(histories, name):
    assert any(differences(histories, FAULTS[name]))
