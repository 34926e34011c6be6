"""The order in which apply and up create the objects of manifests."""

from orchestra.cli.resources.files import namespaces_first
from orchestra.pb import core


def test_namespaces_come_first() -> None:
    pod, service, namespace = core.Pod(), core.Service(), core.Namespace()
    assert namespaces_first([pod, service, namespace]) == [namespace, pod, service]
