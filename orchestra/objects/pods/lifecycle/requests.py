"""The annotations with which a user stops, pauses and signals the containers of a running pod.

They apply to containers with Docker options. `phases.py` has those that every process needs to know.
See docs/reference/docker-options.md.
"""

import re
from collections.abc import Mapping
from typing import Final

from orchestra.objects.pods.phases import START_QUEUED, STOPPED, requested_state
from orchestra.objects.pods.signals import SIGNALS
from orchestra.pb import core

# On a pod, followed by a container's name: a signal such as SIGHUP, and optionally a space and any text. Each
# new value sends the signal once.
SIGNAL_PREFIX: Final = "signal.orchestra.dev/"
# On a pod: the grace period in seconds for the stops and restarts that annotations request.
STOP_TIMEOUT: Final = "orchestra.dev/stop-timeout"


def listed_containers(annotations: Mapping[str, str], key: str) -> list[str]:
    """Returns the names in START_QUEUED or STOPPED_CONTAINERS."""
    return [name for name in annotations.get(key, "").split(",") if name]


def is_stop_requested(pod: core.Pod) -> bool:
    """Whether all of a pod's app containers are to be stopped, and none is queued for a start."""
    containers = pod.spec.containers
    return (
        bool(containers)
        and all(requested_state(pod, each.name) == STOPPED for each in containers)
        and START_QUEUED not in pod.metadata.annotations
    )


def stop_timeout_seconds(annotations: Mapping[str, str]) -> int | None:
    """Returns the value of STOP_TIMEOUT, or None if it is missing or invalid."""
    text = annotations.get(STOP_TIMEOUT, "")
    return int(text) if re.fullmatch("[0-9]{1,9}", text) else None


def signal_of(request: str) -> int | None:
    """Returns the number of the signal in a value of SIGNAL_PREFIX, or None if it names none."""
    return SIGNALS.get(request.partition(" ")[0])
