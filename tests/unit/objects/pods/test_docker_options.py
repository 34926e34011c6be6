"""The annotation with Docker options: its syntax, its validation against a pod, and Pod Security."""

import json

import pytest

from orchestra.objects.pods.admission.pod_security import violations
from orchestra.objects.pods.docker_options import InvalidOptions, format_options, parse_options
from orchestra.objects.pods.isolation import DOCKER_OPTIONS
from orchestra.objects.validation.pod.spec import validate_pod, validate_pod_template
from orchestra.objects.validation.pod.updates import validate_pod_update
from orchestra.objects.validation.violations import FieldErrors
from orchestra.pb import core


def pod(options, **spec):
    """A pod that meets the level restricted, but for its options."""
    made = core.Pod(
        spec={
            "restartPolicy": "Always",
            "securityContext": {"runAsNonRoot": True, "seccompProfile": {"type": "RuntimeDefault"}},
            "volumes": [
                {"name": "data", "volumeSource": {"emptyDir": {}}},
                {"name": "files", "volumeSource": {"downwardAPI": {}}},
            ],
            **spec,
        }
    )
    made.spec.containers.add(
        name="c",
        image="app",
        securityContext={"allowPrivilegeEscalation": False, "capabilities": {"drop": ["ALL"]}},
        volumeMounts=[{"name": "data", "mountPath": "/data/"}, {"name": "files", "mountPath": "/files"}],
    )
    made.metadata.annotations[DOCKER_OPTIONS] = json.dumps({"c": options})
    return made


def refusals(validate, *arguments):
    errors = FieldErrors()
    validate(errors, *arguments)
    return " ".join(v.message for v in errors.violations if DOCKER_OPTIONS in v.path)


def test_formatted_options_are_read_back():
    options = {"b": {}, "a": {"user": "é:1", "healthcheck": {"test": ["CMD", "x"], "interval": 0.5}}}
    assert parse_options(format_options(options)) == options


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("", "must be JSON"),
        ("[" * 60_000, "must be JSON"),
        (" " * 70_000, "may not be longer"),
        ("[]", "an entry for each container"),
        ('{"c": null}', "c: must be an object"),
        ('{"c": {"User": "x"}}', "unknown key 'User': use one of user, "),
        ('{"c": {"init": 1}}', "c.init: must be true or false"),
        ('{"c": {"shmSize": true}}', "c.shmSize: must be an integer"),
        ('{"c": {"user": "a:b:c"}}', "must be USER or USER:GROUP"),
        ('{"c": {"user": "4294967296"}}', "an id must be between"),
        ('{"c": {"user": "\\ud800"}}', "valid Unicode"),
        ('{"c": {"groupAdd": ["-1"]}}', r"c.groupAdd\[0\]: an id"),
        ('{"c": {"healthcheck": {"interval": NaN}}}', "must be 0, or between"),
        ('{"c": {"healthcheck": {"test": ["CMD"]}}}', "CMD-SHELL"),
        ('{"c": {"ulimits": {"nofile": [-1, 5]}}}', "the soft limit may not be above"),
        ('{"c": {"ulimits": {"files": [1, 1]}}}', "must be one of as, core"),
        ('{"c": {"sysctls": {"vm.swappiness": "1"}}}', "belongs to no namespace"),
        ('{"c": {"sysctls": {"net/../vm/swappiness": "1"}}}', "must match"),
        ('{"c": {"devices": [{"source": "/dev/../etc"}]}}', "below /dev"),
        ('{"c": {"tmpfs": [{}]}}', "must have the key target"),
        ('{"c": {"tmpfs": [{"target": "//."}]}}', "other than /"),
        ('{"c": {"tmpfs": [{"target": "/t", "options": ["exec,bind"]}]}}', "must be one of ro"),
        ('{"c": {"hostGateway": ["a\\n1.2.3.4 b"]}}', "must be a host name"),
    ],
    ids=lambda value: value[:40],
)
def test_bad_options_are_refused_with_their_path(text, message):
    with pytest.raises(InvalidOptions, match=message):
        parse_options(text)


@pytest.mark.parametrize(
    ("made", "message"),
    [
        (
            pod({"populate": ["data"], "tmpfs": [{"target": "/t"}], "sysctls": {"net.core.somaxconn": "1"}}),
            "",
        ),
        (pod({"init": "yes"}), "c.init: must be true or false"),
        (pod({"populate": ["other"]}), 'mounts no volume "other"'),
        (pod({"populate": ["files"]}), "must be one of emptyDir"),
        (pod({"tmpfs": [{"target": "/data"}]}), "something else is mounted at /data"),
        (pod({"sysctls": {"net/ipv4/ip_forward": "1"}}, hostNetwork=True), "when hostNetwork is true"),
        (pod({"domainname": "a", "hostname": "b"}, hostNetwork=True), ""),
        (pod({"domainname": "a", "hostUts": True}), "when hostUts is true"),
        (pod({"hostname": "b"}), "only for a pod with hostNetwork"),
        (pod({"hostUts": True}, hostUsers=False), "when hostUsers is false"),
        (pod({"cpuset": "3-1"}), "must be a list of CPUs"),
        (pod({"cdiDevices": ["../gpu"]}), "must be a CDI device"),
        (pod({"sysctls": {"kernel.shmmax": "1"}}, hostIPC=True), "when hostIPC is true"),
    ],
)
def test_pods_and_templates_are_validated(made, message):
    template = core.PodTemplateSpec(metadata=made.metadata, spec=made.spec)
    for found in (refusals(validate_pod, made), refusals(validate_pod_template, template, "spec.template")):
        assert message in found
        assert bool(found) == bool(message)


def test_options_need_a_container_and_cannot_change():
    old = pod({})
    new = pod({})
    new.metadata.annotations[DOCKER_OPTIONS] = '{"d": {}}'
    assert "the pod has no container 'd'" in refusals(validate_pod, new)
    assert "may not be added, changed or removed" in refusals(validate_pod_update, new, old)
    assert "may not be added, changed or removed" in refusals(
        validate_pod_update, core.Pod(spec=old.spec), old
    )


@pytest.mark.parametrize(
    ("options", "level", "forbidden"),
    [
        ({"devices": [{"source": "/dev/sda"}]}, "baseline", "devices"),
        ({"deviceCgroupRules": ["b 8:* rw"]}, "baseline", "deviceCgroupRules"),
        ({"cdiDevices": ["nvidia.com/gpu=all"]}, "baseline", "cdiDevices"),
        ({"hostUts": True}, "baseline", "hostUts"),
        ({"sysctls": {"kernel.msgmax": "1"}}, "baseline", "the sysctl kernel.msgmax"),
        ({"ulimits": {"memlock": [0, -1]}}, "baseline", "the ulimit memlock above 8388608"),
        ({"ulimits": {"rtprio": [1, 1]}}, "baseline", "the ulimit rtprio above 0"),
        ({"oomScoreAdj": -1}, "baseline", "a negative oomScoreAdj"),
        ({"user": "root"}, "restricted", "the user root"),
        ({"user": "00:1"}, "restricted", "the user root"),
        ({"user": ":1"}, "restricted", "the user root"),
    ],
)
def test_pod_security_forbids_options(options, level, forbidden):
    assert f'Docker options (container "c" must not set {forbidden})' in violations(pod(options), level)
    assert not violations(pod(options), "privileged" if level == "baseline" else "baseline")


def test_pod_security_allows_harmless_options():
    options = {
        "user": "1000:0",
        "ulimits": {"nofile": [65536, 65536]},
        "sysctls": {"net.ipv4.tcp_syncookies": "0"},
        "tmpfs": [{"target": "/t"}],
    }
    assert not violations(pod(options), "restricted")
    assert "must be valid" in violations(pod({"devices": "all"}), "baseline")
