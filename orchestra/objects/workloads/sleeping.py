"""The annotations by which a workload goes to zero replicas while it is unused, and wakes at a connection."""

from typing import Final

# On a workload: the idle time after which it goes to zero, such as "10m".
SLEEP_AFTER: Final = "orchestra.dev/sleep-after"
# On a workload that was put to sleep: the number of replicas with which it wakes.
ASLEEP: Final = "orchestra.dev/asleep"
# "true" on each EndpointSlice of a Service whose pods may sleep, whether they run or not. Agents watch the use of
# such a Service, and hold its connections while it has no ready endpoint.
WAKES: Final = "orchestra.dev/wakes"
# An agent holds a connection for at most this long.
HOLD_SECONDS: Final = 120
