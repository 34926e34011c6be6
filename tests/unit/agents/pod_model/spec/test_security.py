"""Security contexts, and which pods a node refuses."""

from typing import Any

import pytest

from orchestra.objects.codec import from_manifest
from orchestra_agent.pod_model.spec.admission import unsupported_pod_failure
from orchestra_agent.pod_model.spec.security import (
    ALL_CAPABILITIES,
    DEFAULT_CAPABILITIES,
    IMAGE_CAPABILITIES,
    SecurityFailure,
    capability_mask,
    security_of,
)
from orchestra_agent.runtime.contract import Security


def pod(container: dict[str, Any] | None = None, **spec: Any) -> Any:
    """A pod of one container."""
    fields = {"name": "c", "command": ["true"], **({"securityContext": container} if container else {})}
    annotations = spec.pop("annotations", {})
    metadata = {"name": "p", "namespace": "default", "annotations": annotations}
    manifest = {
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": metadata,
        "spec": {"containers": [fields], **spec},
    }
    made, violations = from_manifest(manifest)
    assert not violations
    return made


def security(container: dict[str, Any] | None = None, **spec: Any) -> Security:
    made = pod(container, **spec)
    return security_of(made, made.spec.containers[0], 0)


def test_default_security() -> None:
    assert security() == Security(capabilities=DEFAULT_CAPABILITIES, seccomp="default")
    assert not DEFAULT_CAPABILITIES & capability_mask(["SYS_ADMIN", "NET_ADMIN", "MKNOD", "SYS_PTRACE"])


@pytest.mark.parametrize(
    ("add", "drop", "wanted"),
    [
        ([], ["ALL"], 0),
        (["NET_ADMIN"], ["ALL"], 1 << 12),
        (["CAP_NET_ADMIN"], ["all"], 1 << 12),
        (["ALL"], ["SYS_ADMIN"], ALL_CAPABILITIES & ~(1 << 21)),
        (["SYS_TIME"], ["CHOWN"], (DEFAULT_CAPABILITIES | 1 << 25) & ~1),
    ],
)
def test_capabilities(add: list[str], drop: list[str], wanted: int) -> None:
    assert security({"capabilities": {"add": add, "drop": drop}}).capabilities == wanted


def of_image(container=None, image_user="", **spec):
    made = pod(container, **spec)
    return security_of(made, made.spec.containers[0], 0, image_user, of_image=True)


def test_an_image_has_the_defaults_of_containerd():
    wanted = Security(capabilities=0xA80425FB, new_privileges=True, seccomp="", image_user="0", of_image=True)
    assert of_image() == wanted
    assert not of_image({"allowPrivilegeEscalation": False}).new_privileges
    assert of_image(securityContext={"seccompProfile": {"type": "RuntimeDefault"}}).seccomp == "default"
    assert of_image(image_user="1000:2000").image_user == "1000"
    assert of_image({"runAsUser": 5}, "1000:2000").image_user == ""


@pytest.mark.parametrize(
    ("add", "drop", "wanted"),
    [
        (["ALL", "CHOWN"], ["ALL"], 1),
        (["CHOWN", "KILL"], ["ALL", "KILL"], 1),
        (["ALL"], ["CHOWN"], ALL_CAPABILITIES & ~1),
        (["NET_ADMN"], ["CHWON"], IMAGE_CAPABILITIES),
    ],
)
def test_capabilities_of_an_image(add, drop, wanted):
    assert of_image({"capabilities": {"add": add, "drop": drop}}).capabilities == wanted


def test_container_context_overrides_the_pods() -> None:
    shared = {"runAsUser": 1, "runAsGroup": 2, "supplementalGroups": [9, 4], "fsGroup": 5}
    found = security({"runAsUser": 0}, securityContext=shared)
    assert (found.user, found.group, found.groups) == (0, 2, (4, 5, 9))


def test_privileged_has_all_capabilities() -> None:
    found = security({"privileged": True, "seccompProfile": {"type": "RuntimeDefault"}})
    assert (found.capabilities, found.seccomp, found.unmasked) == (ALL_CAPABILITIES, "", True)
    assert found.new_privileges


@pytest.mark.parametrize(
    ("profile", "wanted"),
    [
        ({"type": "Unconfined"}, ""),
        ({"type": "RuntimeDefault"}, "default"),
        ({"type": "Localhost", "localhostProfile": "a/b.json"}, "seccomp/a/b.json"),
    ],
)
def test_seccomp_profiles(profile: dict[str, str], wanted: str) -> None:
    assert security({"seccompProfile": profile}).seccomp == wanted
    assert security(securityContext={"seccompProfile": profile}).seccomp == wanted


def test_devices_of_the_pod_and_of_a_container() -> None:
    annotations = {
        "orchestra.dev/devices": "/dev/ttyUSB0, /dev/gpiochip0",
        "orchestra.dev/devices.c": "/dev/i2c-1,/dev/ttyUSB0",
        "orchestra.dev/devices.other": "/dev/kvm",
    }
    assert security(annotations=annotations).devices == ("/dev/ttyUSB0", "/dev/gpiochip0", "/dev/i2c-1")


@pytest.mark.parametrize(
    ("container", "spec", "said"),
    [
        ({"runAsNonRoot": True}, {}, "set securityContext.runAsUser"),
        ({"runAsNonRoot": True, "runAsUser": 0}, {}, "breaks non-root policy"),
        ({"capabilities": {"add": ["FLY"]}}, {}, "unknown capability FLY"),
        ({"seccompProfile": {"type": "Localhost", "localhostProfile": "../x"}}, {}, "localhostProfile"),
        ({}, {"annotations": {"orchestra.dev/devices": "/etc/shadow"}}, "not a path below /dev"),
        ({}, {"annotations": {"orchestra.dev/devices": "/dev/../etc/shadow"}}, "not a path below /dev"),
    ],
)
def test_contradictions_are_refused(container: Any, spec: Any, said: str) -> None:
    with pytest.raises(SecurityFailure, match=said):
        security(container, **spec)


def sysctls(name: str) -> dict[str, Any]:
    return {"securityContext": {"sysctls": [{"name": name, "value": "1"}]}}


@pytest.mark.parametrize(
    ("container", "spec", "runtime", "user", "reason"),
    [
        ({"privileged": True}, {}, "namespaces", 0, None),
        ({"privileged": True}, {}, "host", 0, "NodeIsolation"),
        ({"privileged": True}, {}, "namespaces", 1000, "NodeIsolation"),
        ({"readOnlyRootFilesystem": True}, {}, "host", 0, "NodeIsolation"),
        ({"readOnlyRootFilesystem": True}, {}, "namespaces", 1000, None),
        ({"readOnlyRootFilesystem": False}, {}, "host", 1000, None),
        ({"runAsUser": 65534}, {}, "host", 0, None),
        ({"runAsUser": 65534}, {}, "host", 1000, "NodeIsolation"),
        ({"runAsUser": 1000}, {"securityContext": {"runAsUser": 1}}, "host", 1000, None),
        ({}, {"shareProcessNamespace": True}, "host", 0, "NodeIsolation"),
        ({}, sysctls("kernel.shm_rmid_forced"), "namespaces", 0, None),
        ({}, sysctls("kernel/shm_rmid_forced"), "namespaces", 0, None),
        ({}, sysctls("kernel.shm_rmid_forced"), "host", 0, "NodeIsolation"),
        ({}, {"hostIPC": True, **sysctls("kernel.shm_rmid_forced")}, "namespaces", 0, "SysctlForbidden"),
        ({}, sysctls("kernel.msgmax"), "namespaces", 0, "SysctlForbidden"),
        ({}, sysctls("net.ipv4.ip_local_port_range"), "namespaces", 0, "SysctlForbidden"),
    ],
)
def test_pod_is_refused_without_isolation(
    container: Any, spec: Any, runtime: str, user: int, reason: str | None
) -> None:
    found = unsupported_pod_failure(pod(container, **spec), runtime, user)
    assert (found and found[0]) == reason


def test_a_confined_pod_is_refused_where_it_would_share_the_nodes_files_or_network() -> None:
    confined = pod(annotations={"orchestra.dev/pod-security": "baseline"})
    assert security_of(confined, confined.spec.containers[0], 0).confined
    assert unsupported_pod_failure(confined, "namespaces", 0, own_network=True) is None
    assert "has no namespaces" in str(unsupported_pod_failure(confined, "host", 0))
    assert "no pod network" in str(unsupported_pod_failure(confined, "namespaces", 0))
