"""What a node makes of Docker options that it cannot, or may not, apply."""

import json

import pytest

from orchestra.objects.pods.isolation import CONFINED, DOCKER_OPTIONS
from orchestra.pb import core
from orchestra_agent.images.contract import ImageConfig
from orchestra_agent.pod_model.spec import docker_containers
from orchestra_agent.pod_model.spec.docker_annotation import hook_user
from orchestra_agent.pod_model.spec.resources import container_limits, limits_of_pod
from orchestra_agent.pod_model.spec.security import SecurityFailure, security_of
from orchestra_agent.runtime.contract import SandboxSpec


@pytest.mark.parametrize(
    ("text", "message"),
    [('{"c": {"devices": [{"source": "/dev/sda"}]}}', "Pod Security forbids devices"), ("{", "must be JSON")],
)
def test_the_node_checks_options_that_no_master_has_checked(text, message):
    pod = core.Pod(metadata={"annotations": {DOCKER_OPTIONS: text, CONFINED: "baseline"}})
    with pytest.raises(SecurityFailure, match=message):
        docker_containers.allowed_options(pod)


@pytest.mark.parametrize("user", ["0", "root", "admin", ":5", "000:5"])
def test_the_option_user_is_subject_to_run_as_non_root(user):
    container = core.Container(securityContext={"runAsNonRoot": True})
    config = docker_containers.effective_config(ImageConfig(user="1000"), {"user": user})
    with pytest.raises(SecurityFailure, match="runAsNonRoot"):
        security_of(core.Pod(), container, 0, config.user, of_image=True)


def test_run_as_user_overrides_the_option_with_a_warning():
    container = core.Container(securityContext={"runAsUser": 5})
    security = security_of(core.Pod(), container, 0, "0:0", of_image=True)
    security, warnings = docker_containers.with_groups(security, "0:0", {"user": "0:0"})
    assert (security.user, security.image_user) == (5, "")
    assert warnings == ["Docker option user: it is ignored: runAsUser is set"]


def test_sysctls_never_change_a_namespace_of_the_node():
    options = {"c": {"sysctls": {"net.core.somaxconn": "1", "kernel.msgmax": "2"}, "domainname": "a"}}
    shared = SandboxSpec("uid", "host", host_names=True, host_ipc=True, own_network=False)
    spec, warnings = docker_containers.with_sandbox_options(shared, options, "10.0.0.1")
    assert (spec, len(warnings)) == (shared, 3)


def test_limits_above_the_nodes_are_lowered_with_a_warning():
    options = {"ulimits": {"nofile": [10, 9000], "memlock": [-1, -1], "core": [-1, -1]}, "oomScoreAdj": 5}
    rlimits, warnings = docker_containers.rlimits_of(options, {"nofile": 4096, "memlock": 64, "core": -1})
    assert rlimits == (("nofile", 10, 4096), ("memlock", 64, 64), ("core", -1, -1))
    assert len(warnings) == 2
    score, warnings = docker_containers.oom_score_of(options, usual=1000, lowest=900)
    assert (score, len(warnings)) == (900, 1)


def test_volumes_of_the_image_yield_to_other_mounts():
    config = ImageConfig(volumes=("/a/", "/a", "b", "/mounted", "/", "/dev/shm", "/proc"))
    assert docker_containers.anonymous_volume_paths(config, {"/mounted"}) == ["/a", "/b"]


def limited_pod(*options, **annotations):
    """Returns a pod that has a container with 1000 bytes of memory for each of the options."""
    by_name = {f"c{number}": each for number, each in enumerate(options)}
    resources = {"limits": {"memory": {"string": "1000"}}}
    return core.Pod(
        metadata={"annotations": {DOCKER_OPTIONS: json.dumps(by_name), **annotations}},
        spec={"containers": [{"name": name, "resources": resources} for name in by_name]},
    )


@pytest.mark.parametrize(
    ("options", "weight", "swap"),
    [
        ([{}], 100, 1000),
        ([{"cpuShares": 256, "swapLimit": 0}], 25, 0),
        ([{"cpuShares": 2048, "swapLimit": 5}, {}], 300, 1005),
        ([{"swapLimit": -1}, {}], 200, -1),
    ],
)
def test_the_pods_cgroup_passes_on_the_weight_and_the_swap_of_its_containers(options, weight, swap):
    limits = limits_of_pod(limited_pod(*options), pids=0)
    assert (limits.cpu_request, limits.swap) == (weight, swap)


def test_pod_security_allows_neither_a_weight_nor_swap():
    options = {"cpuShares": 4096, "swapLimit": -1}
    pod = limited_pod(options, **{CONFINED: "baseline"})
    for limits in (limits_of_pod(pod, pids=0), container_limits(pod, pod.spec.containers[0])):
        assert (limits.cpu_request, limits.cpu_shares, limits.swap) == (0, 0, 0)
    assert len(docker_containers.ignored_when_confined(options)) == 2


def test_a_cpuset_needs_one_of_the_nodes_cpus():
    assert docker_containers.allowed_cpus({"cpuset": "0,2-9"}, {0, 1, 2, 3}) == (0, 2, 3)
    with pytest.raises(SecurityFailure, match="its CPUs are 0 to 1"):
        docker_containers.allowed_cpus({"cpuset": "4-7"}, {0, 1})


def test_a_hook_gets_no_other_user_than_the_security_context_allows():
    pod = limited_pod({"hookUsers": {"preStop": ":5"}})
    [container] = pod.spec.containers
    assert [hook_user(pod, container, is_pre_stop=each) for each in (False, True)] == ["", "0:5"]
    pod.spec.securityContext.runAsNonRoot = True
    assert hook_user(pod, container, is_pre_stop=True) == ""
