"""The subresource ephemeralcontainers."""

from functools import partial

import pytest

from orchestra.objects.codec import from_manifest, to_manifest
from orchestra.objects.generic.defaults import set_defaults
from orchestra.objects.generic.lifecycle import prepare_create, prepare_update
from orchestra.objects.generic.validation import validate_create, validate_update

NOW_NS = 10**18
SHELL = {"name": "debugger", "command": ["sh"]}


def read(manifest):
    obj, violations = from_manifest(manifest)
    assert violations == []
    set_defaults(obj)
    return obj


def pod(*ephemeral, **more):
    metadata = {"name": "p", **more}
    spec = {"containers": [{"name": "a", "command": ["true"]}], "ephemeralContainers": list(ephemeral)}
    made = {"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec}
    return prepare_create(read(made), now_ns=NOW_NS, uid="u1", name_suffix="abcde")


changed = partial(prepare_update, subresource="ephemeralcontainers", now_ns=NOW_NS)


def said(new, old):
    return [str(violation) for violation in validate_update(changed(new, old), old, "ephemeralcontainers")]


def test_subresource_writes_ephemeral_containers_only():
    new = pod({**SHELL, "targetContainerName": "a"}, labels={"a": "b"})
    new.spec.nodeName = "n1"
    stored = changed(new, pod())
    assert to_manifest(stored)["spec"]["ephemeralContainers"][0]["targetContainerName"] == "a"
    assert (stored.metadata.generation, stored.metadata.labels, stored.spec.nodeName) == (2, {}, "")
    assert said(new, pod()) == []


def test_create_and_update_reject_ephemeral_containers():
    (refused,) = validate_create(pod(SHELL))
    assert str(refused) == "spec.ephemeralContainers: Forbidden: cannot be set on create"
    (refused,) = validate_update(pod(SHELL), pod())
    assert "pod updates may not change fields other than" in str(refused)


@pytest.mark.parametrize(
    ("after", "why"),
    [
        ([], 'existing ephemeral containers "debugger" may not be removed'),
        ([{**SHELL, "tty": True}], 'existing ephemeral containers "debugger" may not be changed'),
    ],
)
def test_existing_ephemeral_containers_are_immutable(after, why):
    assert said(pod(*after), pod(SHELL)) == [f"spec.ephemeralContainers: Forbidden: {why}"]


@pytest.mark.parametrize(
    ("fields", "path", "why"),
    [
        ({"ports": [{"containerPort": 80}]}, "ports", "cannot be set for an Ephemeral Container"),
        ({"lifecycle": {"preStop": {"sleep": {"seconds": 1}}}}, "lifecycle", "cannot be set for an"),
        ({"resources": {"limits": {"cpu": "1"}}}, "resources", "cannot be set for an Ephemeral Container"),
        ({"targetContainerName": "b"}, "targetContainerName", "Not found"),
        ({"name": "a"}, "name", "Duplicate value"),
    ],
)
def test_forbidden_fields(fields, path, why):
    (refused,) = said(pod({**SHELL, **fields}), pod())
    assert refused.startswith(f"spec.ephemeralContainers[0].{path}: ")
    assert why in refused


def test_static_pods_are_rejected():
    annotated = {"annotations": {"kubernetes.io/config.mirror": "x"}}
    (refused,) = said(pod(SHELL, **annotated), pod(**annotated))
    assert "static pods do not support ephemeral containers" in refused
