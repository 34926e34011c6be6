"""Each field that restricts a pod acts, or the pod is refused or warned of."""

from contextlib import nullcontext
from typing import Any

import pytest

from orchestra.objects.codec import from_manifest
from orchestra.objects.generic.validation import warnings_of
from orchestra.objects.pods.restrictions import (
    APP_ARMOR_ANNOTATION_PREFIX,
    CONTAINER_SECCOMP_PREFIX,
    POD_SECCOMP,
)
from orchestra.pb import core
from orchestra_agent.pod_model.lifecycle.plans import container_of
from orchestra_agent.pod_model.spec.admission import unsupported_pod_failure
from orchestra_agent.pod_model.spec.restrictions import (
    ignored_fields,
    ignored_user_settings,
    require_group,
    why_no_sandbox,
    with_apparmor_profile,
)
from orchestra_agent.pod_model.spec.security import RUNTIME_DEFAULT, SecurityFailure, security_of
from orchestra_agent.runtime.contract import (
    DEFAULT_APPARMOR_PROFILE,
    ContainerSpec,
    Root,
    Security,
    UnsupportedFeatures,
)

ABLE, UNABLE = UnsupportedFeatures(apparmor=""), UnsupportedFeatures()
DEFAULT, UNCONFINED = {"type": "RuntimeDefault"}, {"type": "Unconfined"}
MINE = {"type": "Localhost", "localhostProfile": "mine"}

# What becomes of each field. A new field needs a decision: above all if it restricts a pod.
ACTS = {
    core.PodSpec: """activeDeadlineSeconds affinity automountServiceAccountToken containers dnsConfig dnsPolicy
        enableServiceLinks ephemeralContainers hostAliases hostIPC hostNetwork hostPID hostUsers hostname
        hostnameOverride imagePullSecrets initContainers nodeName nodeSelector os overhead preemptionPolicy priority
        priorityClassName readinessGates resourceClaims resources restartPolicy runtimeClassName schedulerName
        schedulingGates securityContext serviceAccount serviceAccountName setHostnameAsFQDN shareProcessNamespace subdomain
        terminationGracePeriodSeconds tolerations topologySpreadConstraints volumes""",
    core.PodSecurityContext: """appArmorProfile fsGroup fsGroupChangePolicy runAsGroup runAsNonRoot runAsUser
        seccompProfile supplementalGroups supplementalGroupsPolicy sysctls""",
    core.Container: """args command env envFrom image imagePullPolicy lifecycle livenessProbe name ports
        readinessProbe resizePolicy resources restartPolicy restartPolicyRules securityContext startupProbe stdin
        stdinOnce terminationMessagePath terminationMessagePolicy tty volumeDevices volumeMounts workingDir""",
    core.SecurityContext: """allowPrivilegeEscalation appArmorProfile capabilities privileged procMount
        readOnlyRootFilesystem runAsGroup runAsNonRoot runAsUser seccompProfile""",
    core.VolumeMount: "bindMountOptions mountPath mountPropagation name readOnly recursiveReadOnly subPath subPathExpr",
    core.ResourceRequirements: "claims limits requests",
}
# They mean nothing on Linux, or only together with a field that is warned of.
WITHOUT_MEANING = {
    core.PodSecurityContext: "seLinuxChangePolicy windowsOptions",
    core.SecurityContext: "windowsOptions",
}
LABEL = {"seLinuxOptions": {"level": "s0:c1"}}
# By message and field: a pod's spec that has it.
WARNED_OF: dict[tuple[Any, str], dict[str, Any]] = {
    (core.PodSpec, "schedulingGroup"): {"schedulingGroup": {}},
    (core.PodSpec, "evictionResponders"): {"evictionResponders": [{}]},
    (core.PodSecurityContext, "seLinuxOptions"): {"securityContext": LABEL},
    (core.SecurityContext, "seLinuxOptions"): {"own": LABEL},
}


def pod(own: Any = None, mounts: Any = (), annotations: Any = None, **spec: Any) -> Any:
    """A pod of one container, `c`. own: its securityContext."""
    container = {"name": "c", "command": ["true"], "securityContext": own or {}, "volumeMounts": [*mounts]}
    metadata = {"name": "p", "annotations": annotations or {}}
    made, violations = from_manifest(
        {"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": {"containers": [container], **spec}}
    )
    assert violations == []
    return made


def profile(
    made: core.Pod,
    base: str,
    lacks: UnsupportedFeatures = ABLE,
    name: str = "c",
    isolation: str = "namespaces",
) -> str:
    spec = ContainerSpec("p/c/1", "p", ["true"], {}, "/", "log", security=Security(), root=Root(base))
    security = with_apparmor_profile(spec, made, container_of(made, name), isolation, lacks).security
    assert security is not None
    return security.apparmor


def ignored(made: core.Pod, isolation: str = "namespaces") -> list[str]:
    return ignored_fields(made, made.spec.containers[0], isolation, UNABLE)


@pytest.mark.parametrize("message", ACTS, ids=lambda message: message.DESCRIPTOR.name)
def test_every_field_has_a_fate(message: Any) -> None:
    decided = [*ACTS[message].split(), *WITHOUT_MEANING.get(message, "").split()]
    decided += [field for owner, field in WARNED_OF if owner is message]
    assert sorted(decided) == sorted(message.DESCRIPTOR.fields_by_name)


@pytest.mark.parametrize(("field", "spec"), [(field, spec) for (_, field), spec in WARNED_OF.items()])
def test_the_writer_is_warned(field: str, spec: dict[str, Any]) -> None:
    (warning,) = warnings_of(pod(**spec))
    assert field in str(warning).partition(": ")[0]


@pytest.mark.parametrize(
    ("made", "said"),
    [
        (pod(LABEL, securityContext=LABEL), "securityContext.seLinuxOptions: it is ignored: nodes give"),
        (pod(annotations={"kubernetes.io/egress-bandwidth": "1M"}), "egress-bandwidth: it is ignored"),
        (pod(annotations={"k8s.v1.cni.cncf.io/networks": "iot"}), "set hostNetwork: true"),
        (pod(annotations={"v1.multus-cni.io/default-network": "lan"}), "Service of type LoadBalancer"),
        (
            pod({"privileged": True, "seccompProfile": DEFAULT}),
            "seccompProfile: it is ignored: the container",
        ),
        (pod({"privileged": True, "capabilities": {"drop": ["ALL"]}}), "capabilities.drop: it is ignored"),
    ],
)
def test_masters_and_nodes_warn_alike(made: core.Pod, said: str) -> None:
    (event,) = ignored(made)
    assert said in event
    assert event.partition(": ")[2] in str(warnings_of(made)[0])


def test_what_charts_set_by_default_gets_no_warning() -> None:
    own = {"seLinuxOptions": {}, "seccompProfile": DEFAULT, "appArmorProfile": UNCONFINED}
    made = pod(own, securityContext={"seLinuxOptions": {}}, os={"name": "linux"}, hostUsers=True)
    assert (warnings_of(made), ignored(made), unsupported_pod_failure(made, "namespaces", 0)) == (
        [],
        [],
        None,
    )


def test_a_node_without_namespaces_warns_of_mounts_that_stay_writable() -> None:
    volumes = [{"name": "disk", "hostPath": {"path": "/srv"}}, {"name": "own", "configMap": {"name": "x"}}]
    mounts = [{"name": name, "mountPath": f"/{name}", "readOnly": True} for name in ("own", "disk")]
    made = pod(mounts=mounts, volumes=volumes)
    assert ignored(made, "host") == ["volumeMounts[1].readOnly: it is ignored: this node has no namespaces"]
    assert ignored(made) == []
    assert ignored_fields(made, made.spec.containers[0], "host", UNABLE, has_landlock=True) == []


def test_a_node_that_makes_no_user_namespaces_says_why() -> None:
    assert (
        unsupported_pod_failure(
            pod(hostUsers=False), "namespaces", 0, unsupported=UnsupportedFeatures(user_namespaces="")
        )
        is None
    )
    assert unsupported_pod_failure(pod(hostUsers=False), "namespaces", 0, unsupported=UnsupportedFeatures(user_namespaces="it is old")) == (
        "NodeIsolation", "cannot make a user namespace for hostUsers: false: it is old",
    )  # fmt: skip


def test_a_missing_user_namespace_is_named() -> None:
    assert not list(ignored_user_settings(pod(hostUsers=False), has_users=True))
    (said,) = ignored_user_settings(pod(hostUsers=False), has_users=False)
    assert said.startswith("hostUsers: ")


@pytest.mark.parametrize(
    ("own", "agent", "starts"),
    [
        ({"runAsUser": 1000, "runAsGroup": 5}, 0, True),
        ({"runAsUser": 1000, "runAsGroup": 5}, 1000, False),
        ({"runAsUser": 1000, "runAsGroup": 1000}, 1000, True),
        ({"runAsUser": 1000}, 1000, True),
    ],
)
def test_a_container_gets_its_group_or_does_not_start(own: Any, agent: int, starts: bool) -> None:
    made = pod(own)
    container = made.spec.containers[0]
    spec = ContainerSpec("p/c/1", "p", ["true"], {}, "/", "log", security=security_of(made, container, agent))
    with nullcontext() if starts else pytest.raises(SecurityFailure, match="cannot apply runAsGroup 5"):
        require_group(made, container, spec, agent)


@pytest.mark.parametrize(
    ("made", "handler", "enforces_selinux", "why"),
    [
        (pod(), "", True, ""),
        (pod(), "runc", False, ""),
        (pod(), "edera", False, 'no runtime for "edera" is configured'),
        (pod(LABEL), "", False, ""),
        (pod(LABEL), "", True, "no SELinux label"),
        (pod(securityContext=LABEL), "", True, "no SELinux label"),
        (pod({"seLinuxOptions": {"type": "spc_t", "level": "s0"}}, securityContext=LABEL), "", True, ""),
    ],
)
def test_a_pod_gets_no_weaker_sandbox(made: core.Pod, handler: str, enforces_selinux: bool, why: str) -> None:
    said = why_no_sandbox(made, handler, enforces_selinux=enforces_selinux)
    assert why in said if why else not said


@pytest.mark.parametrize(
    ("value", "of_image", "expected"),
    [
        ("runtime/default", True, RUNTIME_DEFAULT),
        ("localhost/mine.json", True, "seccomp/mine.json"),
        ("unconfined", False, RUNTIME_DEFAULT),
    ],
)
@pytest.mark.parametrize("key", [POD_SECCOMP, CONTAINER_SECCOMP_PREFIX + "c"])
def test_a_seccomp_annotation_only_restricts(key: str, value: str, of_image: bool, expected: str) -> None:
    made = pod(annotations={key: value})
    assert security_of(made, made.spec.containers[0], 0, of_image=of_image).seccomp == expected


def test_a_pod_for_windows_is_refused() -> None:
    assert unsupported_pod_failure(pod(os={"name": "windows"}), "namespaces", 0) == (
        "PodOSNotSupported", "Failed to admit pod as the OS field doesn't match node OS",
    )  # fmt: skip


@pytest.mark.parametrize(
    ("made", "of_image", "of_node"),
    [
        (pod(), DEFAULT_APPARMOR_PROFILE, ""),
        (pod({"appArmorProfile": DEFAULT}), DEFAULT_APPARMOR_PROFILE, DEFAULT_APPARMOR_PROFILE),
        (pod(securityContext={"appArmorProfile": MINE}), "mine", "mine"),
        (pod({"appArmorProfile": UNCONFINED}, securityContext={"appArmorProfile": MINE}), "", ""),
        (pod(annotations={APP_ARMOR_ANNOTATION_PREFIX + "c": "localhost/old"}, securityContext={"appArmorProfile": MINE}), "old", "old"),
        (pod(annotations={APP_ARMOR_ANNOTATION_PREFIX + "c": "unconfined"}), "", ""),
        (pod({"privileged": True}), "", ""),
        (pod({"privileged": True, "appArmorProfile": MINE}), "mine", "mine"),
    ],
)  # fmt: skip
def test_apparmor_profiles(made: core.Pod, of_image: str, of_node: str) -> None:
    assert (profile(made, "image"), profile(made, "node")) == (of_image, of_node)
    assert unsupported_pod_failure(made, "namespaces", 0, unsupported=ABLE) is None
    # A pod is refused exactly if it has asked for a profile.
    refused = ("AppArmor", "Cannot enforce AppArmor: AppArmor is not enabled on the host")
    assert unsupported_pod_failure(made, "namespaces", 0, unsupported=UNABLE) == (
        refused if of_node else None
    )


def test_a_pod_that_an_earlier_release_admitted_runs_on_with_a_warning() -> None:
    made = pod({"appArmorProfile": DEFAULT})
    assert profile(made, "image", UNABLE) == ""
    assert ignored(made) == ["appArmorProfile: it is ignored: AppArmor is not enabled on the host"]


@pytest.mark.parametrize(
    ("own", "said"),
    [
        ({"appArmorProfile": DEFAULT}, "Cannot enforce AppArmor"),
        ({"readOnlyRootFilesystem": True}, "no namespaces"),
    ],
)
def test_an_ephemeral_container_is_refused_like_a_pod(own: dict[str, Any], said: str) -> None:
    made = pod(ephemeralContainers=[{"name": "debug", "securityContext": own}])
    with pytest.raises(SecurityFailure, match=said):
        profile(made, "node", UNABLE, "debug", "host")
