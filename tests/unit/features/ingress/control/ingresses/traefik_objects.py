"""Builds Ingresses, Services and custom resources as users write them for Traefik."""

import json

from orchestra.objects.codec.decode import decode
from orchestra.pb import apiextensions, custom
from tests.unit.features.ingress.control.leader import ingress


def annotated(obj, **annotations):
    """`_` in an annotation's name is `.`, and `__` is `-`."""
    for name, text in annotations.items():
        key = name.replace("__", "-").replace("_", ".")
        obj.metadata.annotations[f"traefik.ingress.kubernetes.io/{key}"] = text
    return obj


def routed(name, *paths, middlewares="", of_class="traefik", namespace="default", tls=None, **annotations):
    """Returns an Ingress. `middlewares` has the NAMESPACE-NAME of each, separated by spaces."""
    made = annotated(ingress(name, *paths, namespace=namespace, tls=tls), **annotations)
    made.spec.ingressClassName = of_class
    references = [each if "@" in each else f"{each}@kubernetescrd" for each in middlewares.split()]
    return annotated(made, router_middlewares=", ".join(references)) if references else made


def resource(name, kind="Middleware", namespace="default", group="traefik.io", **spec):
    return custom.CustomObject(
        metadata={"namespace": namespace, "name": name},
        apiVersion=f"{group}/v1alpha1",
        kind=kind,
        content=json.dumps({"spec": spec}).encode(),
        plural=f"{kind.lower()}s",
        namespaced=True,
    )


def traefik_definition(group, kind):
    """Returns a CustomResourceDefinition without a schema, which stands in for Traefik's own."""
    schema = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
    spec = {
        "group": group,
        "scope": "Namespaced",
        "names": {"kind": kind, "plural": f"{kind.lower()}s"},
        "versions": [{"name": "v1alpha1", "served": True, "storage": True, "schema": schema}],
    }
    data = {"metadata": {"name": f"{kind.lower()}s.{group}"}, "spec": spec}
    return decode(apiextensions.CustomResourceDefinition, data).message
