"""Applies a desired configuration to HAProxy, without a reload whenever possible.

It compiles the routes into a plan, and has HAProxy validate the certificates and the snippets. It then
updates the running HAProxy through its runtime API, or reloads it. In both cases it writes the files from
which HAProxy would start again.
"""

import asyncio
import dataclasses
import os
from collections.abc import Sequence
from contextlib import nullcontext
from pathlib import Path
from typing import Final

from orchestra.base.log import get_logger
from orchestra.pb import routes_v1_pb2 as routes
from orchestra_agent.features.ingress.haproxy.backends import MIN_SPARE_BACKENDS
from orchestra_agent.features.ingress.haproxy.checks import ConfigChecker
from orchestra_agent.features.ingress.haproxy.desired import (
    Address,
    DesiredConfig,
    RequestCounters,
    ServicePort,
)
from orchestra_agent.features.ingress.haproxy.files import CONFIGURATION, MASTER_SOCKET
from orchestra_agent.features.ingress.haproxy.folder import ConfigFolder
from orchestra_agent.features.ingress.haproxy.global_sections import Version
from orchestra_agent.features.ingress.haproxy.plan import Pem, ProxyPlan, ProxyPlanner
from orchestra_agent.features.ingress.haproxy.policies.basic_auth import over_load_budget
from orchestra_agent.features.ingress.haproxy.request_log.follower import RecordFollower
from orchestra_agent.features.ingress.haproxy.sockets import ProxyError, RuntimeApiClient
from orchestra_agent.features.ingress.haproxy.state import ProxyState, advance_state, fresh_state

log = get_logger("proxy")

# Above this number of rejected snippets and certificates, all are forgotten. Those still in use are checked
# again.
_REJECTED_MAX: Final = 5000


class HAProxyController:
    """Configures one HAProxy, which the caller starts with `command`, and the folder that it starts from.

    Each version of the configuration has a random id, its stamp, which is both in the files and in the
    running worker process. If the two differ, a change was interrupted, for example by the agent's death, and
    a reload repairs that.
    """

    def __init__(
        self, folder: Path, program: Sequence[str], version: Version, records: RecordFollower | None = None
    ) -> None:
        """`program` is HAProxy's command, also for validation. HAProxy must see `folder` at the same path.

        `records` reads HAProxy's records of its requests. Without it, they are not counted.
        """
        self._records = records
        self._program = program
        self._folder = ConfigFolder(folder.absolute(), version)
        self._runtime_api = RuntimeApiClient(folder.absolute(), version)
        self._checker = ConfigChecker(folder.absolute(), program, version)
        self._planner = ProxyPlanner()
        self._lock = asyncio.Lock()
        self._is_loaded = False
        # The stamp, state and certificates (by file path) that are in the folder.
        self._stamp = ""
        self._state: ProxyState | None = None
        self._pems: dict[str, Pem] = {}
        # The snippets and certificate digests that HAProxy has accepted.
        self._accepted: set[str] = set()
        # The ones that it has rejected, each with HAProxy's reason.
        self._rejected: dict[str, str] = {}
        # By backend key: the (namespace, Service, port) of each backend whose Service can scale to zero. An
        # entry stays as long as HAProxy has the backend, even if no routing rule refers to it any more.
        self._scale_to_zero_ports: dict[str, ServicePort] = {}

    def command(self) -> list[str]:
        """Returns the command line.

        HAProxy runs in the foreground and logs to stdout. On SIGUSR1 it finishes open requests and exits.
        """
        return command_line(self._program, self._folder.current)

    async def apply(self, desired: DesiredConfig) -> dict[str, str]:
        """Writes the folder, and updates the HAProxy that runs from it, if there is one.

        When it returns, new requests are routed by the new configuration. It must also be called before
        HAProxy's first start.

        Returns the reason for each routing rule or certificate that was left out. The key names the object
        that it came from: KIND/NAMESPACE/NAME for a rule, and NAMESPACE/SECRET for a certificate.
        Raises: ProxyError, OSError.
        """
        # Copy the mappings, because threads read them while the caller may change its own.
        desired = dataclasses.replace(
            desired,
            listeners=dict(desired.listeners),
            hosts=dict(desired.hosts),
            certificates=dict(desired.certificates),
            endpoints=dict(desired.endpoints),
        )
        async with self._lock:
            await self._load()
            if len(self._rejected) > _REJECTED_MAX:
                self._rejected.clear()
            plan = await self._checked_plan(desired, check_certificates=False)
            self._announce_labels(desired, plan)
            if not await self._update_in_place(plan):
                plan = await self._checked_plan(desired, check_certificates=True)
                await self._update_by_reload(plan)
            self._accepted = plan.snippets.union(pem.digest for pem in plan.pems.values())
            slots = self._state.slots if self._state else {}
            self._scale_to_zero_ports = {
                key: port
                for key, port in (self._scale_to_zero_ports | plan.scale_to_zero_ports).items()
                if key in slots
            }
            return plan.refused

    async def serves(self) -> bool:
        """Returns whether a HAProxy runs with the folder's configuration. Poll this after each start.

        A HAProxy that read its files just before a change is reloaded here. Raises: OSError.
        """
        async with self._lock:
            await self._load()
            try:
                if not await self._reload_if_stale():
                    return False
                await self._runtime_api.ping_master()
            except ProxyError as error:
                log.warning("the proxy does not serve its configuration", why=error)
                return False
            return True

    async def is_using(self, endpoints: frozenset[Address]) -> bool:
        """Whether HAProxy's newest worker process has an open request to one of these endpoints.

        Raises: ProxyError, OSError.
        """
        return not endpoints.isdisjoint(await self._runtime_api.busy_endpoints())

    async def counters(self) -> RequestCounters | None:
        """Returns the counters for scale to zero, or None if no HAProxy runs. Raises: ProxyError, OSError."""
        if await self._runtime_api.stamp() is None:
            return None
        slots = self._state.slots if self._state else {}
        names = {slots[key].name: port for key, port in self._scale_to_zero_ports.items() if key in slots}
        counted = await self._runtime_api.requests()
        # If HAProxy reloads right now, `counted` is outdated. That is harmless, because the caller treats
        # every Service as in use when `reloads` has changed.
        reloads, old_worker_endpoints = await self._runtime_api.old_workers()
        requests: dict[ServicePort, tuple[int, int]] = {}
        for name, port in names.items():
            open_so_far, total_so_far = requests.get(port, (0, 0))
            open_requests, total_requests = counted.get(name, (0, 0))
            requests[port] = open_so_far + open_requests, total_so_far + total_requests
        return RequestCounters(reloads, requests, frozenset(old_worker_endpoints))

    def _announce_labels(self, desired: DesiredConfig, plan: ProxyPlan) -> None:
        """Tells the reader of the records which routes there are, before HAProxy serves a new one."""
        if self._records is not None:
            # All fronts have the same options.
            all_settings = (listener.front.options.access_log for listener in desired.listeners.values())
            self._records.consumer.expect(plan.labels, next(all_settings, routes.AccessLog()))

    async def _load(self) -> None:
        if not self._is_loaded:
            if found := await asyncio.to_thread(self._folder.load):
                self._stamp, self._state, self._pems = found
                self._accepted = {pem.digest for pem in self._pems.values()}
            self._is_loaded = True

    async def _checked_plan(self, desired: DesiredConfig, *, check_certificates: bool) -> ProxyPlan:
        """Returns a plan without the snippets, and optionally the certificates, that HAProxy rejects.

        It plans and checks until nothing is rejected, because a host whose certificate is left out may fall
        back to another certificate, which has not been checked yet.
        """
        while True:
            plan = await asyncio.to_thread(self._planner.plan, desired, self._rejected)
            if too_slow := over_load_budget(plan.resources):
                plan = await asyncio.to_thread(self._planner.plan, desired, self._rejected | too_slow)
            # The spare sections have no text from users, so they need no check.
            spare_section_snippets = MIN_SPARE_BACKENDS.keys()
            snippets = plan.snippets - self._accepted - spare_section_snippets
            pems = [
                pem for pem in plan.pems.values() if check_certificates and pem.digest not in self._accepted
            ]
            resources = {snippet: plan.resources.get(snippet, ()) for snippet in snippets}
            rejected = await self._checker.rejected(resources, pems)
            self._accepted |= snippets.union(pem.digest for pem in pems) - rejected.keys()
            self._rejected |= rejected
            if not rejected:
                return plan

    async def _update_in_place(self, plan: ProxyPlan) -> bool:
        """Tries to apply a plan through the runtime API, and returns False if a reload is needed.

        New certificates need no earlier check here, because the running HAProxy validates them.
        """
        running = await self._runtime_api.stamp()
        if running is None and self._records is not None:
            self._records.expect_start()
        if self._state is None or running not in (None, self._stamp):
            return False
        if (advanced := await asyncio.to_thread(advance_state, self._state, plan)) is None:
            return False
        state, change = advanced
        if not change:
            return True
        if running is None:
            return False
        stamp = _new_stamp()
        try:
            await self._runtime_api.change(change, stamp)
        except (ProxyError, ConnectionError, FileNotFoundError) as error:
            log.info("the proxy needs a reload", why=error)
            return False
        await self._write(stamp, state, plan.pems)
        await self._reload_if_stale()
        return True

    async def _update_by_reload(self, plan: ProxyPlan) -> None:
        """Writes a fresh state and reloads. If that fails, it restores the files of the running state."""
        stamp = self._stamp
        state = self._state
        pems = self._pems
        await self._write(_new_stamp(), fresh_state(plan), plan.pems)
        try:
            await self._reload_if_stale()
        except ProxyError:
            # Restore the old files if the worker still has the old stamp, or the word "changing". That word
            # replaces the stamp during an update through the runtime API, and stays if that update fails.
            if state is not None and await self._runtime_api.stamp() in (stamp, "changing"):
                await self._write(stamp, state, pems)
            raise

    async def _write(self, stamp: str, state: ProxyState, pems: dict[str, Pem]) -> None:
        await asyncio.to_thread(self._folder.write, stamp, state, pems)
        self._stamp = stamp
        self._state = state
        self._pems = pems

    async def _reload_if_stale(self) -> bool:
        """Reloads HAProxy if its stamp is not the folder's. Returns whether it runs. Raises: ProxyError."""
        running = await self._runtime_api.stamp()
        if running is None:
            return False
        is_stale = self._state is not None and running != self._stamp
        if self._state is not None and is_stale:
            async with self._records.sampling_paused() if self._records else nullcontext():
                await self._runtime_api.reload()
            await asyncio.to_thread(self._folder.remove_unused_sockets, self._state)
        if self._records is not None:
            await self._records.follow_newest(self._runtime_api.connect, has_reloaded=is_stale)
        return True


def command_line(program: Sequence[str], current: Path) -> list[str]:
    """Returns the command line of a HAProxy in master-worker mode.

    `current` is the symbolic link to the folder that has the newest configuration files.
    """
    master = f"{MASTER_SOCKET},mode,600"
    return [*program, "-W", "-db", "-C", str(current), "-S", master, "-f", CONFIGURATION]


def _new_stamp() -> str:
    return os.urandom(8).hex()
