"""The pods that an agent makes for its proxy."""

from dataclasses import replace

import pytest

from orchestra.features.ingress.model.haproxy_program import HAProxyProgram
from orchestra.objects.generic.defaults import set_defaults
from orchestra.objects.generic.validation import validate_create
from orchestra.objects.pods.critical import is_critical
from orchestra.objects.pods.static_pods import PROXY, RELAY, is_ingress_proxy, is_static, mirror_of
from orchestra_agent.features.ingress.manifest import ProxyEnvironment, manifest
from orchestra_agent.pod_model.spec.admission import unsupported_pod_failure

ROOT = ProxyEnvironment("n1", HAProxyProgram(("/usr/sbin/haproxy",), (2, 6)), (), True, True, True)
ROOTLESS = replace(ROOT, is_root=False, program_folders=("/opt/orchestra",), sockets="/data/proxy/sockets")


@pytest.mark.parametrize(
    ("name", "setting", "user", "ids"),
    [
        (PROXY, ROOT, 0, 0),
        (PROXY, replace(ROOT, node=".".join(["n" * 58] * 4 + ["a" * 17]), is_isolated=False), 0, 0),
        (PROXY, replace(ROOT, can_use_own_user=False, is_root=False), 1000, 0),
        (PROXY, ROOTLESS, 1000, 65537),
        (RELAY, ROOTLESS, 1000, 65537),
    ],
)
def test_the_node_runs_the_pod_and_the_api_takes_its_mirror(name, setting, user, ids):
    pod = manifest(name, setting.program.command, "/data/proxy/state", setting)
    assert (
        unsupported_pod_failure(pod, "namespaces" if setting.is_isolated else "host", user, id_count=ids)
        is None
    )
    assert (is_static(pod), is_ingress_proxy(pod), is_critical(pod)) == (True, True, True)
    mirror = mirror_of(pod)
    set_defaults(mirror)
    assert not is_ingress_proxy(mirror)
    assert validate_create(mirror) == []
