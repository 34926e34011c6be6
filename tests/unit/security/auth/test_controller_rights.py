"""The rights that policies find for the controllers. They are those of Kubernetes 1.34's roles."""

import pytest

from orchestra.security.auth.controller_rights import allows_controller
from orchestra.security.auth.model import Attributes, service_account_user


@pytest.mark.parametrize(
    ("account", "asked", "is_allowed"),
    [
        ("kube-system/replicaset-controller", Attributes("create", "", "pods"), True),
        ("kube-system/replicaset-controller", Attributes("create", "", "pods", subresource="exec"), False),
        ("kube-system/replicaset-controller", Attributes("create", "example.com", "pods"), False),
        ("kube-system/job-controller", Attributes("update", "batch", "jobs", subresource="status"), True),
        ("kube-system/generic-garbage-collector", Attributes("delete", "example.com", "widgets"), True),
        ("kube-system/generic-garbage-collector", Attributes("create", "example.com", "widgets"), False),
        ("kube-system/generic-garbage-collector", Attributes("get", path="/metrics"), False),
        ("default/replicaset-controller", Attributes("create", "", "pods"), False),
    ],
)
def test_rights(account, asked, is_allowed):
    assert allows_controller(service_account_user(*account.split("/")), asked) is is_allowed
