"""The agent's entry point: prepares the process, locks and migrates the data directory, and runs an `Agent`.

If the spawner dies, a new `Agent` starts in the same process.
"""

import asyncio
import contextlib
import os
from collections.abc import Sequence

from orchestra.aio.backoff import Backoff
from orchestra.aio.rpc.native.sockets import Dialling
from orchestra.aio.supervisor import Escalation, Supervisor
from orchestra.base.live_settings import LiveSettings
from orchestra.base.log import get_logger
from orchestra.base.system import private_paths
from orchestra.base.system.open_files_limit import raise_open_files_limit
from orchestra.migrations.node import FORMAT, migrate, read_format
from orchestra_agent.agent import Agent
from orchestra_agent.node import memory
from orchestra_agent.node.data_dir import FILES_UMASK, locked
from orchestra_agent.runtime.contract import RuntimeLost
from orchestra_agent.runtime.local import LocalRuntime
from orchestra_agent.runtime.spawner.linux.memory_pages import avoid_huge_pages
from orchestra_agent.settings import AgentSettings
from orchestra_agent.volumes import node_logs

log = get_logger("agent")


async def run_agent(
    settings: AgentSettings,
    stop: asyncio.Event,
    live: LiveSettings[AgentSettings] | None = None,
    branches: Sequence[Supervisor] = (),
    escalation: Escalation | None = None,
) -> None:
    """Runs an agent until `stop` is set, and restarts it when its spawner dies.

    live: supplies new settings when the configuration is reloaded.
    branches: further supervisors of this process, to list in the agent's tree.
    Raises: RuntimeFailure when this machine cannot run containers as the settings ask, OrchestraError when
    another agent uses the data directory, or its format is newer or cannot be migrated, Escalated.
    """
    if settings.is_local:
        Dialling.loopback_source = settings.address
    # With the umask 022, a container that runs as any user can read the files that the agent writes for it.
    os.umask(FILES_UMASK)
    # The agent proxies some Services in user space, with two file descriptors for each connection.
    raise_open_files_limit()
    # Saves memory: all threads then share one arena of glibc's malloc.
    memory.limit_arenas()
    avoid_huge_pages()
    memory.lower_oom_score()
    with locked(settings.data_dir):
        if read_format(settings.data_dir) < FORMAT:
            # A release that is too old to be upgraded must find its directory as it has left it.
            await LocalRuntime.check_spawner(settings.data_dir)
            await asyncio.to_thread(migrate, settings.data_dir)
        private_paths.record(settings.data_dir)
        if settings.node_log_dir is not None:
            # The spawner hides /var/log/pods from containers that run on the node's file system, but only if
            # that folder exists when the spawner starts. So create it first.
            node_logs.prepare(settings.node_log_dir)
        await _restart_until_stopped(live or LiveSettings(settings), stop, branches, escalation)


async def _restart_until_stopped(
    live: LiveSettings[AgentSettings],
    stop: asyncio.Event,
    branches: Sequence[Supervisor],
    escalation: Escalation | None,
) -> None:
    backoff = Backoff(initial_ms=50, limit_ms=5_000)
    spawner_loss = ""
    while True:
        agent = Agent(live.value, escalation=escalation)
        agent.spawner_loss = spawner_loss
        for branch in branches:
            agent.parts.root.adopt(branch)
        try:
            await agent.run(stop, live)
        except RuntimeLost as error:
            # The containers died with the spawner. The next agent starts the pods again.
            log.error("the spawner died: restarting the agent", error)
            spawner_loss = f"All containers have ended: {error}"
        else:
            return
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(backoff.next_ms() / 1000):
                await stop.wait()
                return
