"""What masters and agents agree on about giving the address of an ended pod to another pod."""

from typing import Final

from orchestra.objects.pods.network import long_running_ports
from orchestra.pb import core

# Unless the leader has approved a handover, a freed address is not reused for this long. That gives other
# nodes time to learn that its pod has ended.
REUSE_DELAY_SECONDS: Final = 2.0
# How long the leader waits for the nodes' confirmations before it refuses a handover, in a small cluster.
HANDOVER_SECONDS: Final = 5.0


def network_identity(pod: core.Pod) -> core.Pod:
    """Returns a copy of a pod with only the fields by which packet filters tell pods apart."""
    identity = core.Pod()
    identity.metadata.namespace = pod.metadata.namespace
    identity.metadata.labels.update(pod.metadata.labels)
    identity.spec.containers.add(ports=[port for port in long_running_ports(pod.spec) if port.name])
    return identity
