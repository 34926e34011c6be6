import pytest

from orchestra.objects.pods.admission.pod_security import violations
from orchestra.pb import core


def pod(spec=None, container=None):
    """Restricted, but for what is given."""
    made = core.Pod(
        spec={"securityContext": {"runAsNonRoot": True, "seccompProfile": {"type": "RuntimeDefault"}}}
    )
    made.spec.containers.add(
        name="c", securityContext={"allowPrivilegeEscalation": False, "capabilities": {"drop": ["ALL"]}}
    )
    made.spec.containers[0].MergeFrom(core.Container(**container or {}))
    made.spec.MergeFrom(core.PodSpec(**spec or {}))
    return made


def own(**context):
    return pod(container={"securityContext": context})


@pytest.mark.parametrize(
    ("wrong", "reason"),
    [
        (pod({"hostNetwork": True, "hostIPC": True}), "host namespaces (hostNetwork=true, hostIPC=true)"),
        (
            pod({"volumes": [{"name": "v", "volumeSource": {"hostPath": {"path": "/"}}}]}),
            'hostPath volumes (volume "v")',
        ),
        (
            pod({"securityContext": {"sysctls": [{"name": "kernel.msgmax"}]}}),
            "forbidden sysctls (kernel.msgmax)",
        ),
        (
            pod({"securityContext": {"seccompProfile": {"type": "Unconfined"}}}),
            "seccompProfile (pod must not",
        ),
        (
            pod(
                {
                    "ephemeralContainers": [
                        {"ephemeralContainerCommon": {"name": "e", "securityContext": {"privileged": True}}}
                    ]
                }
            ),
            'privileged (container "e"',
        ),
        (pod(container={"ports": [{"hostPort": 80}]}), "uses hostPort 80"),
        (pod(container={"lifecycle": {"preStop": {"httpGet": {"host": "a"}}}}), "probe or lifecycle host"),
        (own(capabilities={"add": ["cap_sys_admin"]}), "non-default capabilities"),
        (own(capabilities={"add": ["ALL"]}), "non-default capabilities"),
        (core.Pod(metadata={"annotations": {"orchestra.dev/node-files": "live"}}), "host files"),
        (own(procMount="Unmasked"), "procMount"),
        (own(appArmorProfile={"type": "Unconfined"}), "AppArmor"),
        (own(seLinuxOptions={"type": "spc_t"}), "seLinuxOptions"),
    ],
)
def test_baseline(wrong, reason):
    assert [reason in violations(wrong, level) for level in ("privileged", "baseline", "restricted")] == [
        False,
        True,
        True,
    ]


@pytest.mark.parametrize(
    ("wrong", "reason"),
    [
        (own(runAsUser=0), "runAsUser=0"),
        (own(runAsNonRoot=False), "runAsNonRoot != true"),
        (own(allowPrivilegeEscalation=True), "allowPrivilegeEscalation != false"),
        (own(capabilities={"add": ["CHOWN"]}), 'must not include "CHOWN"'),
        (
            pod({"volumes": [{"name": "v", "volumeSource": {"nfs": {"path": "/"}}}]}),
            'restricted volume type "nfs"',
        ),
    ],
)
def test_restricted(wrong, reason):
    assert not violations(wrong, "baseline")
    assert reason in violations(wrong, "restricted")


def test_every_reason_is_named():
    assert not violations(own(capabilities={"add": ["NET_BIND_SERVICE"]}), "restricted")
    assert (
        violations(core.Pod(spec={"containers": [{"name": "a"}, {"name": "b"}]}), "restricted").count(
            'containers "a", "b" must'
        )
        == 4
    )
