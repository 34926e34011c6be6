"""Explains why a node has no namespaces although its flags ask for them, and notices when it can have them.

Only a new agent process can enter a user namespace, and only a new spawner can isolate containers. A spawner
takes its containers with it, so the two are replaced only while none runs.
"""

import asyncio
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Final

import orchestra_agent
from orchestra.base.system.namespace_rules import explain_denial, launcher_words, own_program, read_rules
from orchestra.pb import core
from orchestra_agent.node import user_ids

_TRIAL: Final = (
    "import sys; sys.path.insert(0, sys.argv[1]); "
    "from orchestra_agent.runtime.spawner.isolation import namespaces; print(namespaces.why_unavailable())"
)
_POLL_SECONDS: Final = 2.0
_STARTED_WITHOUT: Final = (
    "the machine allows namespaces now, but the node uses them only once its running containers have ended: "
    "stop those pods, or restart the node (`orchestra down`, then `orchestra up`)"
)


def try_namespaces() -> str:
    """Returns the error with which a new spawner would fail to create namespaces, or "". It blocks."""
    root = Path(orchestra_agent.__file__).parents[1]
    command = [*launcher_words(), sys.executable, "-I", "-S", "-c", _TRIAL, str(root)]
    result = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True, check=False)
    if result.returncode:
        return result.stderr.strip().rpartition("\n")[2] or f"exit code {result.returncode}"
    return result.stdout.strip()


def _is_busy(pod: core.PodStatus) -> bool:
    """Whether a container of the pod runs, or is being started."""
    return any(
        each.state.HasField("running") or each.state.waiting.reason == "ContainerCreating"
        for each in (*pod.initContainerStatuses, *pod.containerStatuses, *pod.ephemeralContainerStatuses)
    )


class NamespaceDenial:
    """Follows the machine's rules. The constructor blocks.

    `is_spawner_new` says that the spawner has just been denied namespaces. A successful trial then counts
    only after the rules have changed, so that the agent cannot restart in a loop.
    """

    def __init__(self, *, is_spawner_new: bool) -> None:
        self._rules = read_rules(user_ids.host_uid())
        self._error = try_namespaces() or ("for an unknown reason" if is_spawner_new else "")

    @property
    def message(self) -> str:
        """The cause and its remedy."""
        if not self._error:
            return _STARTED_WITHOUT
        return str(explain_denial(self._rules, self._error, own_program()))

    async def wait_until_lifted(
        self, pods: Callable[[], list[core.PodStatus]], changed: Callable[[], None]
    ) -> None:
        """Returns once namespaces are allowed and no container runs. Calls `changed` for a new `message`."""
        while True:
            await asyncio.sleep(_POLL_SECONDS)
            rules = read_rules(self._rules.uid)
            has_changed = rules != self._rules
            # AppArmor logs each failed trial, so none is made without a reason.
            if has_changed:
                self._error = await asyncio.to_thread(try_namespaces)
                self._rules = rules
            if not self._error and not any(map(_is_busy, pods())):
                return
            if has_changed:
                changed()
