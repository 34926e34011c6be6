"""Ephemeral storage limits."""

import pytest

from orchestra.objects.codec import from_manifest
from orchestra_agent.pod_model.spec.storage_limits import exceeded_limit_message, has_limits


def pod(limit=None, size=None, medium=None):
    empty = {key: value for key, value in (("sizeLimit", size), ("medium", medium)) if value}
    resources = {"limits": {"ephemeral-storage": limit}} if limit else {}
    body = {
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {"name": "p"},
        "spec": {
            "containers": [{"name": "c", "command": ["true"], "resources": resources}],
            "volumes": [{"name": "v", "emptyDir": empty}],
        },
    }
    obj, violations = from_manifest(body)
    assert violations == []
    return obj


@pytest.mark.parametrize(
    ("given", "used", "why"),
    [
        (pod(size="1Ki"), (2000, 0, 2000), 'Usage of EmptyDir volume "v" exceeds the limit "1Ki". '),
        (pod(size="1Ki", medium="Memory"), (2000, 0, 2000), None),
        (pod(limit="1Ki"), (900, 900, 1800), "Pod ephemeral local storage usage exceeds the total limit"),
        (pod(limit="1Ki"), (0, 1000, 1000), None),
        (pod(), (10**9, 10**9, 10**9), None),
    ],
)
def test_exceeded_storage_limits(given, used, why):
    volume, container, total = used
    found = exceeded_limit_message(given, {"v": volume}, {"c": container}, total)
    assert found is None if why is None else found is not None and found.startswith(why)


def test_only_pods_with_limits_are_measured():
    assert [has_limits(each) for each in (pod(), pod(size="1Mi"), pod(limit="1Mi"))] == [False, True, True]
