import pytest

from orchestra.base.errors import Forbidden
from orchestra.objects.generic.validation import warnings_of
from orchestra.objects.pods.admission.runtime_classes import admit, needs_admission
from orchestra.pb import core, node
from tests.unit.cli.written import obj

CLASS = obj("""
    apiVersion: node.k8s.io/v1
    kind: RuntimeClass
    metadata: {name: fast}
    handler: host
    overhead: {podFixed: {cpu: 250m, memory: 64Mi}}
    scheduling:
      nodeSelector: {disk: ssd}
      tolerations: [{key: fast, operator: Exists, effect: NoSchedule}]
""")
PLAIN = obj("{apiVersion: node.k8s.io/v1, kind: RuntimeClass, metadata: {name: fast}, handler: host}")


def pod(**spec: object) -> core.Pod:
    made = core.Pod(spec=core.PodSpec(runtimeClassName="fast", **spec))  # type: ignore[arg-type]
    made.metadata.name = "web"
    return made


def test_a_pod_gets_its_classs_overhead_and_scheduling() -> None:
    wanted = pod(nodeSelector={"zone": "a"}, tolerations=[core.Toleration(key="other", operator="Exists")])
    assert needs_admission(wanted)
    admit(wanted, CLASS)
    assert {name: amount.string for name, amount in wanted.spec.overhead.items()} == {
        "cpu": "250m",
        "memory": "64Mi",
    }
    assert dict(wanted.spec.nodeSelector) == {"zone": "a", "disk": "ssd"}
    assert [toleration.key for toleration in wanted.spec.tolerations] == ["other", "fast"]
    once = core.Pod()
    once.CopyFrom(wanted)
    admit(wanted, CLASS)
    assert wanted == once, "what is there already is not added again"


def test_the_same_overhead_may_be_written_differently() -> None:
    wanted = pod()
    wanted.spec.overhead["cpu"].string, wanted.spec.overhead["memory"].string = "0.25", "65536Ki"
    admit(wanted, CLASS)


@pytest.mark.parametrize(
    ("overhead", "selector", "found", "said"),
    [
        ("", {}, None, 'pod rejected: RuntimeClass "fast" not found'),
        ("1", {}, CLASS, "pod rejected: Pod's Overhead doesn't match RuntimeClass's defined Overhead"),
        (
            "1",
            {},
            PLAIN,
            "pod rejected: Pod Overhead set without corresponding RuntimeClass defined Overhead",
        ),
        (
            "",
            {"disk": "hdd"},
            CLASS,
            "conflict: runtimeClass.scheduling.nodeSelector[disk] = ssd; pod.spec.nodeSelector[disk] = hdd",
        ),
    ],
)
def test_a_pod_that_contradicts_its_class_is_refused(
    overhead: str, selector: dict[str, str], found: object, said: str
) -> None:
    wanted = pod(nodeSelector=selector)
    if overhead:
        wanted.spec.overhead["cpu"].string = overhead
    with pytest.raises(Forbidden) as refused:
        admit(wanted, found)  # type: ignore[arg-type]
    assert str(refused.value) == f'pods "web" is forbidden: {said}'


def test_an_overhead_without_a_class_is_refused() -> None:
    wanted = core.Pod()
    assert not needs_admission(wanted)
    wanted.spec.overhead["cpu"].string = "1"
    assert needs_admission(wanted)
    with pytest.raises(Forbidden, match="without corresponding RuntimeClass"):
        admit(wanted, None)


@pytest.mark.parametrize(
    ("handler", "fate"),
    [("runc", ""), ("spin", "do not start"), ("runsc", "are refused"), ("kata-qemu", "are refused")],
)
def test_a_handler_that_no_node_has_is_not_passed_over(handler: str, fate: str) -> None:
    found = node.RuntimeClass(metadata={"name": "fast"}, handler=handler)
    said = f'handler: no node has the runtime handler "{handler}": the pods of this class {fate}'
    assert list(map(str, warnings_of(found))) == [said] * bool(fate)
    if fate == "are refused":
        with pytest.raises(Forbidden, match=f'handler "{handler}" of RuntimeClass "fast"'):
            admit(pod(), found)
    else:
        admit(pod(), found)


def test_a_class_for_nvidias_handler_needs_one_of_its_names() -> None:
    assert not list(warnings_of(node.RuntimeClass(metadata={"name": "nvidia"}, handler="nvidia")))
    (warning,) = warnings_of(node.RuntimeClass(metadata={"name": "gpu"}, handler="nvidia"))
    assert str(warning).endswith('name it "nvidia"')
