"""One static pod with a HAProxy in it: starts and stops the pod, probes it, and passes changes on."""

import asyncio
import contextlib
import os
from collections.abc import Callable
from pathlib import Path
from typing import Final, Protocol

from orchestra.base.system.haproxy import HAProxyProgram as Program
from orchestra.objects.pods.static_pods import is_proxy
from orchestra.pb import core
from orchestra_agent.network.ingress import manifest
from orchestra_agent.network.ingress.contract import LocalPod, LocalPods, NodeContext
from orchestra_agent.network.ingress.haproxy.desired import Address, Counters, Wanted
from orchestra_agent.network.ingress.haproxy.sockets import ProxyError
from orchestra_agent.pod_model.lifecycle import events
from orchestra_agent.pod_model.lifecycle.plans import ProbeType
from orchestra_agent.pod_model.lifecycle.states import Phase, Stage

_ANSWER_S: Final = 2.0
_PROBE_S: Final = 1.0
# For so long a HAProxy may be reading a large configuration, and its silence is no failure.
_START_S: Final = 20.0
# For so long a stopping pod may answer the requests that it has. HAProxy tells of their end only when asked.
_LAST_ANSWERS_S = 1.0
_FIRST_PAUSE_S = 0.002


class Server(Protocol):
    """Configures a HAProxy. `haproxy.proxy.HAProxyProgram` explains the methods."""

    def command(self) -> list[str]: ...

    async def apply(self, wanted: Wanted) -> dict[str, str]: ...

    async def serves(self) -> bool: ...

    async def is_using(self, endpoints: frozenset[Address]) -> bool: ...

    async def counters(self) -> Counters | None: ...


class ProxyPod:
    """The pod of one name, such as PROXY, whichever agent has started it.

    Its HAProxy's folder has TLS keys, so it is a volume in memory. In the pod the volume is at `folder`, and
    on the node `folder` is a link to it.
    """

    def __init__(
        self,
        name: str,
        folder: Path,
        make_server: Callable[[Path, tuple[str, ...], tuple[int, int]], Server],
        context: NodeContext,
        registry: LocalPods,
        start: Callable[[core.Pod], None],
    ) -> None:
        self.name = name
        self.folder = folder
        self._make_server = make_server
        self._context = context
        self._registry = registry
        self._start = start
        self._server: Server | None = None
        self._manifest: tuple[Program, manifest.Setting, core.Pod] | None = None
        # The uid of the pod and the run of its container in which HAProxy has answered.
        self._answered = ("", 0)
        self._probed_at = self._begun_at = asyncio.get_running_loop().time()
        self._applied: Wanted | None = None
        self.refused: dict[str, str] = {}

    @property
    def worker(self) -> LocalPod | None:
        """The pod's worker, or None if there is no such pod."""
        return next((each for each in self._registry if self.is_own(each.pod)), None)

    def is_own(self, pod: core.Pod) -> bool:
        """Returns whether a manifest is of this pod."""
        return is_proxy(pod) and pod.metadata.name.startswith(self.name)

    @property
    def is_outdated(self) -> bool:
        """Whether the pod has another manifest than a new one would get. That alone does not replace it."""
        worker = self.worker
        return bool(worker and self._manifest and not worker.uid.startswith(self._manifest[2].metadata.uid))

    @property
    def program(self) -> Program | None:
        """The program that runs in the pod, or None if none does."""
        worker = self.worker
        if worker is None or not worker.state.app_containers[0].is_running:
            return None
        return Program((worker.pod.spec.containers[0].command[0],), manifest.version_of(worker.pod))

    def why_down(self) -> str:
        """Returns why HAProxy does not answer, for users."""
        if (worker := self.worker) is None:
            return f"the pod {self.name} is not there"
        state = worker.state
        why = (state.failure and state.failure[1]) or state.sandbox_error
        if state.app_containers[0].start_blocked:
            why = why or state.app_containers[0].message
        logs = f"see `orchestra logs -n kube-system {worker.pod.metadata.name}`"
        return f"HAProxy does not run in the pod {worker.title}: {why or logs}"

    def use(self, program: Program, setting: manifest.Setting) -> core.Pod:
        """Returns the manifest that a new pod gets from here on."""
        if self._manifest is None or self._manifest[:2] != (program, setting):
            command = self._make_server(self.folder, program.command, program.version).command()
            self._manifest = (
                program,
                setting,
                manifest.manifest(self.name, command, str(self.folder), setting),
            )
        return self._manifest[2]

    async def keep(self, program: Program, setting: manifest.Setting) -> bool:
        """Takes a step towards a pod that runs. Returns whether HAProxy takes changes. Raises: OSError."""
        wanted = self.use(program, setting)
        worker = self.worker
        if worker is None:
            self._start(manifest.instance(wanted, os.urandom(6).hex()))
            return False
        state = worker.state
        if (
            state.deleted
            or state.stage is Stage.CLOSED
            or worker.pod.spec.hostNetwork != wanted.spec.hostNetwork
        ):
            await self.stop(at_once=True)
            return False
        if state.app_containers[0].phase is not Phase.RUNNING:
            return False
        if self._server is None:
            self._open(worker, program)
        return await self._probe(worker)

    async def stop(self, *, at_once: bool = False) -> None:
        """Ends the pod. Unless `at_once`, HAProxy first answers the requests that it has."""
        self._server = None
        self._applied = None
        self.refused = {}
        if (worker := self.worker) is None:
            return
        state = worker.state
        if not state.deleted or (at_once and state.grace_ns and state.stage is Stage.STOPPING):
            grace_ns = 0 if at_once else state.plan.grace_ns
            await self._registry.tell_by_uid(worker.uid, events.PodDeleted(grace_ns, skip_drain=True))

    async def prepare(self, program: Program, wanted: Wanted) -> None:
        """Writes the folder from which HAProxy is about to start. Raises: ProxyError, OSError."""
        if (worker := self.worker) is None:
            return
        self._open(worker, program)
        # HAProxy reads its files through their group, and writes only where its sockets are.
        user = worker.pod.spec.containers[0].securityContext.runAsUser or -1
        os.chown(self.folder, -1, user)
        self.folder.chmod(0o2750 if user > 0 else 0o700)
        shared = (
            each.volumeSource.hostPath.path for each in worker.pod.spec.volumes if each.name == "sockets"
        )
        for sockets in (self.folder / "sockets", *map(Path, shared)):
            sockets.mkdir(exist_ok=True)
            sockets.chmod(0o700)
            os.chown(sockets, user, user)
        await self.apply(wanted)
        self._begun_at = asyncio.get_running_loop().time()

    async def apply(self, wanted: Wanted) -> frozenset[Address]:
        """Has HAProxy serve `wanted`. Returns the endpoints that have left. Raises: ProxyError, OSError."""
        if self._server is None or wanted == self._applied:
            return frozenset()
        before, self._applied = self._applied or Wanted(), None
        self.refused = await self._server.apply(wanted)
        self._applied = wanted
        changed = (old for key, old in before.endpoints.items() if old != wanted.endpoints.get(key))
        return frozenset().union(*changed).difference(*wanted.endpoints.values())

    async def wait_for_answers(self, endpoints: frozenset[Address]) -> None:
        """Waits until some endpoints have answered HAProxy's last requests. Bound: a second.

        Their own nodes cannot tell, since a connection with a request looks like one that is idle.
        """
        pause = _FIRST_PAUSE_S
        # A HAProxy that has ended has no requests.
        with contextlib.suppress(OSError, ProxyError):
            async with asyncio.timeout(_LAST_ANSWERS_S):
                while self._server is not None and await self._server.is_using(endpoints):  # noqa: ASYNC110
                    await asyncio.sleep(pause := pause * 2)

    async def counters(self) -> Counters | None:
        """Returns HAProxy's counters of requests, or None if none runs. Raises: ProxyError, OSError."""
        return None if self._server is None else await self._server.counters()

    def _open(self, worker: LocalPod, program: Program) -> None:
        # Other processes of the agent have to follow the link too.
        root = self._context.runtime.spawner_root.replace("/proc/self", os.path.realpath("/proc/self"))
        self.folder.parent.mkdir(mode=0o711, exist_ok=True)
        self.folder.unlink(missing_ok=True)
        self.folder.symlink_to(f"{root}{worker.directory.volume(manifest.STATE).absolute()}")
        # The pod may still have an older program than the machine.
        version = min(program.version, manifest.version_of(worker.pod))
        self._server = self._make_server(self.folder, program.command, version)
        self._applied = None

    async def _probe(self, worker: LocalPod) -> bool:
        """Asks HAProxy whether it serves, unless it has just said so, and tells the pod's state machine."""
        container = worker.state.app_containers[0]
        now = asyncio.get_running_loop().time()
        run = (worker.uid, container.run)
        has_answered = run == self._answered
        is_due = now >= self._probed_at + _PROBE_S * 0.9
        if has_answered and container.ready and not is_due and self._applied is not None:
            return True
        try:
            async with asyncio.timeout(_ANSWER_S):
                serves = self._server is not None and await self._server.serves()
        except TimeoutError:
            serves = False
        if serves:
            self._answered = run
        if serves or (is_due and (has_answered or now > self._begun_at + _START_S)):
            self._probed_at = now
            silent = "" if serves else "HAProxy does not answer"
            has_no_port = self._applied is not None and not self._applied.listeners
            unready = silent or "HAProxy can listen on none of its ports" * has_no_port
            for probe, why in ((ProbeType.READINESS, unready), (ProbeType.LIVENESS, silent)):
                result = events.ProbeResult(manifest.CONTAINER, run[1], probe, not why, why)
                await self._registry.tell_by_uid(worker.uid, result)
        return serves
