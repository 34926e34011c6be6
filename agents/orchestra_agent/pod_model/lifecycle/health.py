"""Docker's health checks, which decide the readiness of a container with Docker options.

A container is *starting* until its check passes, and then *healthy*. After `retries` failures in a row it is
*unhealthy*, until the check passes again. While it is starting, failures in the *start period* do not count.
Unlike a liveness probe, the check never restarts the container.

Source: moby's daemon/health.go, and the function `merge` in daemon/commit.go.
"""

from dataclasses import dataclass, replace
from typing import TYPE_CHECKING

from orchestra.base.units import NS_PER_MS, NS_PER_SECOND
from orchestra.objects.pods.readiness import HEALTHY, NO_HEALTH_CHECK, STARTING, UNHEALTHY
from orchestra_agent.images.contract import ImageHealthCheck

if TYPE_CHECKING:
    from orchestra.objects.pods.docker_options import HealthCheckOptions

_DEFAULT_SHELL = ("/bin/sh", "-c")
_DEFAULT_INTERVAL_NS = 30 * NS_PER_SECOND
_DEFAULT_TIMEOUT_NS = 30 * NS_PER_SECOND
_DEFAULT_START_INTERVAL_NS = 5 * NS_PER_SECOND
_DEFAULT_RETRIES = 3
# The shortest interval under Pod Security, which is also the shortest period of a probe. Each check costs the
# agent and the spawner CPU time, which no limit of the pod covers.
_CONFINED_INTERVAL_MIN_NS = NS_PER_SECOND
# The longest duration that is taken from an image, as for the options.
_DURATION_MAX_NS = 365 * 24 * 3600 * NS_PER_SECOND


@dataclass(frozen=True, slots=True)
class HealthCheck:
    """A health check with all defaults applied. Checkpoints store the fields in this order."""

    command: tuple[str, ...]
    # The time from the container's start, or from the end of a check, to the next check.
    interval_ns: int
    timeout_ns: int
    start_period_ns: int
    # The interval while the container is starting and the start period has not ended.
    start_interval_ns: int
    retries: int

    def delay_ns(self, age_ns: int, *, is_starting: bool) -> int:
        """Returns the time until the next check. `age_ns` is the time since the container started."""
        return self.start_interval_ns if is_starting and age_ns < self.start_period_ns else self.interval_ns


@dataclass(frozen=True, slots=True)
class Health:
    """The health of one run of a container. Checkpoints store the fields in this order."""

    # None if the container has no check. The status is then NO_HEALTH_CHECK.
    check: HealthCheck | None
    # The reason of the container's health condition in the pod's status.
    status: str
    # The failures in a row that have counted. It stops at `retries`, so that the checkpoint stops changing.
    failures: int = 0
    # While UNHEALTHY: the output of the check that has made it so.
    output: str = ""

    @property
    def is_ready(self) -> bool:
        """Whether the container counts as ready."""
        return self.status in (HEALTHY, NO_HEALTH_CHECK)

    def counts_failure(self, age_ns: int) -> bool:
        """Whether a failure counts, if the check began at this time after the container's start."""
        return self.check is not None and (self.status != STARTING or age_ns >= self.check.start_period_ns)

    def after(self, passed: bool, output: str, age_ns: int) -> "Health":
        """Returns the health after a check that began at `age_ns` after the container's start."""
        if passed:
            return Health(self.check, HEALTHY)
        if self.check is None or self.status == UNHEALTHY or not self.counts_failure(age_ns):
            return self
        if self.failures + 1 < self.check.retries:
            return replace(self, failures=self.failures + 1)
        return Health(self.check, UNHEALTHY, self.check.retries, output)


def initial_health(check: HealthCheck | None) -> Health:
    """Returns the health of a container whose check has not run yet."""
    return Health(check, NO_HEALTH_CHECK if check is None else STARTING)


def merged_check(
    options: "HealthCheckOptions", image: ImageHealthCheck, *, is_confined: bool = False
) -> HealthCheck | None:
    """Returns a container's check, or None. Each setting is the option's, the image's, or the default.

    `is_confined` means that the pod is subject to the Pod Security level baseline or restricted.
    """
    match tuple(options.get("test") or image.test):
        case ("CMD", *words) if words:
            command = tuple(words)
        case ("CMD-SHELL", *words) if words:
            command = (*(image.shell or _DEFAULT_SHELL), *words)
        case _:
            return None
    interval_ns = _duration_ns(options.get("interval", 0), image.interval_ns, _DEFAULT_INTERVAL_NS)
    start_interval_ns = _duration_ns(
        options.get("startInterval", 0), image.start_interval_ns, _DEFAULT_START_INTERVAL_NS
    )
    shortest_ns = _CONFINED_INTERVAL_MIN_NS if is_confined else 0
    return HealthCheck(
        command,
        max(interval_ns, shortest_ns),
        _duration_ns(options.get("timeout", 0), image.timeout_ns, _DEFAULT_TIMEOUT_NS),
        _duration_ns(options.get("startPeriod", 0), image.start_period_ns, default_ns=0),
        max(start_interval_ns, shortest_ns),
        options.get("retries") or max(0, image.retries) or _DEFAULT_RETRIES,
    )


def _duration_ns(option_s: float, image_ns: int, default_ns: int) -> int:
    if option_s:
        return round(option_s * NS_PER_SECOND)
    return image_ns if NS_PER_MS <= image_ns <= _DURATION_MAX_NS else default_ns
