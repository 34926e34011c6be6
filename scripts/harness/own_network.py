"""Keeps the routes and rules that a script's agents make off the machine's own network."""

from contextlib import AbstractContextManager, nullcontext
from pathlib import Path

from orchestra_agent.network.kernel import netns

_MACHINE = netns.open_current()
_CAP_SYS_ADMIN = 21


def may_enter_namespaces() -> bool:
    """Whether this process may create network namespaces. Root in a container may lack the privilege."""
    effective = Path("/proc/self/status").read_text().partition("CapEff:")[2].split()[0]
    return bool(int(effective, 16) >> _CAP_SYS_ADMIN & 1)


def own_network() -> AbstractContextManager[None]:
    """A new network namespace for this thread and what it starts. An ordinary user's agents need none."""
    return netns.entered(None) if may_enter_namespaces() else nullcontext()


def machine_network() -> AbstractContextManager[None]:
    """The machine's network again, to fetch packages."""
    return netns.entered(_MACHINE) if may_enter_namespaces() else nullcontext()
