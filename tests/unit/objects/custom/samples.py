"""CustomResourceDefinitions and custom objects for tests."""

from orchestra.objects.codec import from_manifest
from orchestra.objects.custom import CustomDefinition
from orchestra.objects.generic.documents import object_of

ANYTHING = {"type": "object", "x-kubernetes-preserve-unknown-fields": True}


def version(name="v1", schema=ANYTHING, **more):
    """One of `spec.versions`. It is served, and is the storage version if it is v1."""
    return {
        "name": name,
        "served": True,
        "storage": name == "v1",
        "schema": {"openAPIV3Schema": schema},
    } | more


def manifest(*versions, kind="Widget", plural="", group="example.com", **spec):
    plural = plural or f"{kind.lower()}s"
    names = {"kind": kind, "plural": plural}
    spec = {
        "group": group,
        "names": names,
        "scope": "Namespaced",
        "versions": [*versions] or [version()],
    } | spec
    return {
        "apiVersion": "apiextensions.k8s.io/v1",
        "kind": "CustomResourceDefinition",
        "metadata": {"name": f"{plural}.{group}"},
        "spec": spec,
    }


def crd(*versions, **more):
    made, problems = from_manifest(manifest(*versions, **more))
    assert not problems
    return made


def definition(*versions, **more):
    """What `objects.kinds.add` takes, to serve a kind without a stored definition."""
    return CustomDefinition(crd(*versions, **more))


def custom(resource, name, namespace="default", **content):
    """An object in one version of a definition, such as `definition().storage`."""
    metadata = {"name": name, "namespace": namespace} if resource.namespaced else {"name": name}
    return object_of(resource, {"metadata": metadata, **content}).message
