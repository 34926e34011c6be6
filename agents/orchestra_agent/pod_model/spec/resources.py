"""Computes cgroup limits and OOM scores from a pod's resource requests and limits.

An "amount" is a quantity as an integer: CPU in millicores, and memory in bytes.

Source: Kubernetes' pkg/kubelet/cm (ResourceConfigForPod) and pkg/kubelet/qos (GetContainerOOMScoreAdjust).
"""

from dataclasses import replace

from orchestra.objects.pods.isolation import is_confined
from orchestra.objects.pods.qos import qos_class
from orchestra.objects.pods.resources import amounts_of, huge_page_amounts, pod_amounts, pod_limits
from orchestra.pb import core
from orchestra_agent.pod_model.spec.docker_annotation import docker_options_of
from orchestra_agent.runtime.contract import ResourceLimits

# oom_score_adj ranges from -1000 (never killed) to 1000 (killed first). The agent's own processes have -999.
_GUARANTEED_SCORE = -997
_BEST_EFFORT_SCORE = 1000
# Docker's default CPU weight, and the request whose weight it gives a pod. So containers with Docker
# options keep their proportions, and do not outweigh the pods that have a usual request.
_DOCKER_SHARES = 1024
_DOCKER_SHARES_MILLIS = 100


def container_limits(pod: core.Pod, container: core.Container) -> ResourceLimits:
    """Returns the cgroup limits of one container. A limit that it does not set defaults to the pod-level one.

    The reason is that runtimes such as the JVM size themselves by their own cgroup, and do not see the pod's.
    """
    requests = amounts_of(container.resources.requests)
    limits = amounts_of(container.resources.limits)
    pod_level = amounts_of(pod.spec.resources.limits)
    cpu = limits.get("cpu") or pod_level.get("cpu", 0)
    memory = limits.get("memory") or pod_level.get("memory", 0)
    usual = ResourceLimits(
        cpu_request=requests.get("cpu", cpu),
        cpu_limit=cpu,
        memory=memory,
        huge_pages=tuple(huge_page_amounts(pod_level | limits).items()),
    )
    options = docker_options_of(pod).get(container.name)
    if options is None:
        return usual
    limited = replace(usual, pids=max(0, options.get("pidsLimit", 0)))
    if is_confined(pod):
        # A weight or swap would give the pod more than its ResourceQuota has been charged for.
        return limited
    return replace(
        limited,
        swap=options.get("swapLimit", memory) if memory else 0,
        cpu_shares=options.get("cpuShares", _DOCKER_SHARES),
        swappiness=options.get("swappiness"),
    )


def limits_of_pod(pod: core.Pod, pids: int) -> ResourceLimits:
    """Returns the limits of the pod's cgroup. `pids` limits its processes and threads; 0 means no limit."""
    limits = pod_limits(pod.spec)
    requests = pod_amounts(pod.spec, "requests")
    of_containers = []
    if docker_options_of(pod):
        sidecars = [each for each in pod.spec.initContainers if each.restartPolicy == "Always"]
        of_containers = [container_limits(pod, each) for each in (*sidecars, *pod.spec.containers)]
    shares = sum(each.cpu_shares for each in of_containers)
    swaps = [each.swap for each in of_containers]
    return ResourceLimits(
        cpu_request=max(requests.get("cpu", 0), shares * _DOCKER_SHARES_MILLIS // _DOCKER_SHARES),
        swap=-1 if -1 in swaps else sum(swaps),
        cpu_limit=limits.get("cpu", 0),
        memory=limits.get("memory", 0),
        pids=pids,
        # Huge pages cannot be overcommitted. A pod-level limit applies even if the containers request less.
        huge_pages=tuple(huge_page_amounts(requests | limits).items()),
    )


def _memory_request(container: core.Container) -> int:
    return amounts_of(container.resources.requests).get("memory", 0)


def oom_score(pod: core.Pod, container: core.Container, node_memory: int) -> int:
    """Returns a container's oom_score_adj: the more memory it requests, the later it is killed.

    `node_memory` is the node's memory capacity in bytes.
    """
    qos = pod.status.qosClass or qos_class(pod.spec)
    if qos == "Guaranteed" or pod.spec.priorityClassName == "system-node-critical":
        return _GUARANTEED_SCORE
    if qos == "BestEffort":
        return _BEST_EFFORT_SCORE
    requested = _memory_request(container)
    if container.restartPolicy == "Always" and container in pod.spec.initContainers:
        # A sidecar is not killed before the containers that it serves.
        requested = max(requested, min(map(_memory_request, pod.spec.containers)))
    if pod_level_request := amounts_of(pod.spec.resources.requests).get("memory", 0):
        # The pod may request more memory than its containers do. Each container gets a share of the surplus.
        spec = core.PodSpec(initContainers=pod.spec.initContainers, containers=pod.spec.containers)
        surplus = pod_level_request - pod_amounts(spec, "requests").get("memory", 0)
        requested += surplus // (len(spec.initContainers) + len(spec.containers))
    score = 1000 - 1000 * requested // max(1, node_memory)
    # A Burstable container is killed before every Guaranteed container, and after every BestEffort container.
    return min(max(score, 1000 + _GUARANTEED_SCORE), _BEST_EFFORT_SCORE - 1)
