"""Control-group limits and OOM scores from a pod's requests and limits.

Source: Kubernetes' pkg/kubelet/cm (ResourceConfigForPod) and pkg/kubelet/qos (GetContainerOOMScoreAdjust).
"""

from orchestra.objects.pods.qos import qos_class
from orchestra.objects.pods.resources import amounts_of, pod_amounts, pod_limits
from orchestra.pb import core
from orchestra_agent.runtime.contract import ResourceLimits

# oom_score_adj goes from -1000 (never killed) to 1000 (killed first). The agent and its spawner have -999.
_GUARANTEED_SCORE = -997
_FIRST_SCORE = 1000


def container_limits(pod: core.Pod, container: core.Container) -> ResourceLimits:
    """The limits of one container. Where it has none it gets the pod-level ones.

    Runtimes such as the JVM size themselves by their own control group, and do not see the pod's.
    """
    requests = amounts_of(container.resources.requests)
    limits = amounts_of(container.resources.limits)
    pod_level = amounts_of(pod.spec.resources.limits)
    cpu = limits.get("cpu") or pod_level.get("cpu", 0)
    memory = limits.get("memory") or pod_level.get("memory", 0)
    return ResourceLimits(requests.get("cpu", cpu), cpu, memory)


def limits_of_pod(pod: core.Pod, pids: int) -> ResourceLimits:
    """The limits of all containers of a pod together. pids: processes and threads, 0 for no limit."""
    limits = pod_limits(pod.spec)
    requests = pod_amounts(pod.spec)
    return ResourceLimits(requests.get("cpu", 0), limits.get("cpu", 0), limits.get("memory", 0), pids)


def _memory_request(container: core.Container) -> int:
    return amounts_of(container.resources.requests).get("memory", 0)


def oom_score(pod: core.Pod, container: core.Container, node_memory: int) -> int:
    """A container's oom_score_adj: the more memory it requests, the later it is killed.

    node_memory: the node's capacity in bytes.
    """
    kind = pod.status.qosClass or qos_class(pod.spec)
    if kind == "Guaranteed" or pod.spec.priorityClassName == "system-node-critical":
        return _GUARANTEED_SCORE
    if kind == "BestEffort":
        return _FIRST_SCORE
    requested = _memory_request(container)
    if container.restartPolicy == "Always" and container in pod.spec.initContainers:
        # A sidecar is not killed before the containers that it serves.
        requested = max(requested, min(map(_memory_request, pod.spec.containers)))
    # The containers share what the pod requests beyond their own requests.
    if of_pod := amounts_of(pod.spec.resources.requests).get("memory", 0):
        alone = core.PodSpec(initContainers=pod.spec.initContainers, containers=pod.spec.containers)
        beyond = of_pod - pod_amounts(alone).get("memory", 0)
        requested += beyond // (len(alone.initContainers) + len(alone.containers))
    score = 1000 - 1000 * requested // max(1, node_memory)
    # Killed before every Guaranteed container, and after every BestEffort one.
    return min(max(score, 1000 + _GUARANTEED_SCORE), _FIRST_SCORE - 1)
