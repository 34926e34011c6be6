import pytest

from orchestra.base.errors import UsageError
from orchestra.cli.resources.arguments import select
from orchestra.objects.kinds import DEPLOYMENT, NODE, POD, REPLICA_SET, REPLICATION_CONTROLLER, SERVICE


@pytest.mark.parametrize(
    ("line", "kinds", "targets", "several"),
    [
        ("", [], [], False),
        ("pods", ["Pod"], [], False),
        ("po", ["Pod"], [], False),
        ("Pod", ["Pod"], [], False),
        ("deployments.apps", ["Deployment"], [], False),
        ("deployments.v1.apps", ["Deployment"], [], False),
        ("pod web", ["Pod"], [("Pod", "web")], False),
        ("deploy web api", ["Deployment"], [("Deployment", "web"), ("Deployment", "api")], False),
        ("pod/web", ["Pod"], [("Pod", "web")], False),
        ("pod/web svc/web", ["Pod", "Service"], [("Pod", "web"), ("Service", "web")], True),
        ("po,svc", ["Pod", "Service"], [], True),
        ("po,svc web", ["Pod", "Service"], [("Pod", "web"), ("Service", "web")], True),
    ],
)
def test_resource_words(line: str, kinds: list[str], targets: list[tuple[str, str]], several: bool) -> None:
    found = select(line.split())
    assert [kind.kind for kind in found.kinds] == kinds
    assert [(kind.kind, name) for kind, name in found.targets] == targets
    assert found.has_several_kinds is several


def test_all_selects_its_category_in_the_order_of_kubectl() -> None:
    found = select(["all,nodes"])
    known = (POD, REPLICATION_CONTROLLER, SERVICE, DEPLOYMENT, REPLICA_SET, NODE)
    assert tuple(kind for kind in found.kinds if kind in known) == known
    assert [kind for kind in found.kinds if "all" not in kind.categories] == [NODE]
    assert found.has_several_kinds


@pytest.mark.parametrize(
    ("line", "said"),
    [
        ("pdos", 'the server doesn\'t have a resource type "pdos", did you mean "pods"?'),
        ("zzzz", 'the server doesn\'t have a resource type "zzzz" (see orchestra api-resources)'),
        ("po,", 'arguments in resource form may not have empty parts: "po,"'),
        ("pod/", 'arguments in resource/name form must have a single resource and name: "pod/"'),
        ("pod/a/b", 'arguments in resource/name form must have a single resource and name: "pod/a/b"'),
    ],
)
def test_wrong_arguments_are_refused(line: str, said: str) -> None:
    with pytest.raises(UsageError) as raised:
        select(line.split())
    assert str(raised.value) == said


def test_slashed_and_separate_names_cannot_be_mixed() -> None:
    with pytest.raises(UsageError, match="there is no need to specify a resource type"):
        select(["pod", "pod/web"])
