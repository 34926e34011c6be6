"""Manages one static pod that runs HAProxy: starts and stops the pod, probes it, and applies configurations.

The pod is the proxy or the relay. Its readiness and liveness probes are done here, through HAProxy's admin
socket.
"""

import asyncio
import contextlib
import os
from collections.abc import Callable
from pathlib import Path
from typing import Final, Protocol

from orchestra.features.ingress.model.haproxy_program import HAProxyProgram
from orchestra.objects.pods.static_pods import is_ingress_proxy
from orchestra.pb import core
from orchestra_agent.features.ingress import manifest
from orchestra_agent.features.ingress.contract import LocalPod, LocalPods, NodeContext
from orchestra_agent.features.ingress.haproxy.desired import Address, DesiredConfig, RequestCounters
from orchestra_agent.features.ingress.haproxy.sockets import ProxyError
from orchestra_agent.pod_model.lifecycle import events
from orchestra_agent.pod_model.lifecycle.plans import ProbeType
from orchestra_agent.pod_model.lifecycle.states import Phase, Stage

_PROBE_TIMEOUT_S: Final = 2.0
_PROBE_INTERVAL_S: Final = 1.0
# For this long after its start, HAProxy may still be reading a large configuration, and need not answer.
_STARTUP_GRACE_S: Final = 20.0
# How long to wait for the responses of a removed endpoint. HAProxy is polled, because it does not announce
# the end of a request.
_DRAIN_TIMEOUT_S = 1.0
# The pause between those polls starts from this value, and is doubled before each sleep.
_FIRST_PAUSE_S = 0.002


class HAProxyConfigurator(Protocol):
    """Configures the HAProxy in a pod. `HAProxyController` explains the methods."""

    def command(self) -> list[str]:
        """Returns HAProxy's command line."""
        ...

    async def apply(self, desired: DesiredConfig) -> dict[str, str]:
        """Writes a configuration, and updates a running HAProxy.

        Returns the reason for each routing rule or certificate that had to be left out.
        """
        ...

    async def serves(self) -> bool:
        """Returns whether HAProxy runs with the written configuration."""
        ...

    async def is_using(self, endpoints: frozenset[Address]) -> bool:
        """Returns whether HAProxy has an open request to one of these endpoints."""
        ...

    async def counters(self) -> RequestCounters | None:
        """Returns HAProxy's request counters."""
        ...


class ProxyPod:
    """The static pod with a given name. It may have been started before the agent last restarted.

    HAProxy's configuration contains TLS keys, so it is kept in an in-memory volume. In the pod, that volume
    is mounted at `folder`. On the node, `folder` is a symbolic link to the volume.

    `make_configurator` takes the folder, HAProxy's command and its version.
    """

    def __init__(
        self,
        name: str,
        folder: Path,
        make_configurator: Callable[[Path, tuple[str, ...], tuple[int, int]], HAProxyConfigurator],
        context: NodeContext,
        registry: LocalPods,
        start: Callable[[core.Pod], None],
    ) -> None:
        self.name = name
        self.folder = folder
        self._make_configurator = make_configurator
        self._context = context
        self._registry = registry
        self._start = start
        # None until the pod exists and `folder` has been linked to its volume.
        self._configurator: HAProxyConfigurator | None = None
        # The inputs and the result of the last call of `desired_manifest`.
        self._manifest: tuple[HAProxyProgram, manifest.ProxyEnvironment, core.Pod] | None = None
        # The pod's uid and the run number of its container when HAProxy last answered a probe.
        self._answered = ("", 0)
        self._probed_at = self._haproxy_started_at = asyncio.get_running_loop().time()
        # The configuration that HAProxy has, or None if that is unknown.
        self._applied: DesiredConfig | None = None
        # Why a routing rule or a certificate was left out, by the name of the object that it comes from.
        self.refused: dict[str, str] = {}

    @property
    def worker(self) -> LocalPod | None:
        return next((each for each in self._registry if self.is_own(each.pod)), None)

    def is_own(self, pod: core.Pod) -> bool:
        """Returns whether a manifest belongs to this pod."""
        # `is_ingress_proxy` is true for both the proxy's pod and the relay's.
        return is_ingress_proxy(pod) and pod.metadata.name.startswith(self.name)

    @property
    def is_outdated(self) -> bool:
        """Whether a new pod would get a different manifest.

        That alone does not replace the pod. The manager waits until its container is about to restart anyway,
        or until applying configurations to it keeps failing.
        """
        worker = self.worker
        # A manifest's uid is a digest of its content, and a started pod's uid is that with a random suffix.
        return bool(worker and self._manifest and not worker.uid.startswith(self._manifest[2].metadata.uid))

    @property
    def program(self) -> HAProxyProgram | None:
        """The path and version of the HAProxy that runs in the pod, or None if none does."""
        worker = self.worker
        if worker is None or not worker.state.app_containers[0].is_running:
            return None
        return HAProxyProgram((worker.pod.spec.containers[0].command[0],), manifest.version_of(worker.pod))

    def why_down(self) -> str:
        """Returns a message for users on why HAProxy does not answer."""
        if (worker := self.worker) is None:
            return f"the pod {self.name} is not there"
        state = worker.state
        why = (state.failure and state.failure[1]) or state.sandbox_error
        if state.app_containers[0].start_blocked:
            why = why or state.app_containers[0].message
        logs = f"see `orchestra logs -n kube-system {worker.pod.metadata.name}`"
        return f"HAProxy does not run in the pod {worker.title}: {why or logs}"

    def desired_manifest(self, program: HAProxyProgram, environment: manifest.ProxyEnvironment) -> core.Pod:
        """Returns the manifest that a new pod would get, and remembers it for `is_outdated`."""
        if self._manifest is None or self._manifest[:2] != (program, environment):
            command = self._make_configurator(self.folder, program.command, program.version).command()
            self._manifest = (
                program,
                environment,
                manifest.manifest(self.name, command, str(self.folder), environment),
            )
        return self._manifest[2]

    async def reconcile(self, program: HAProxyProgram, environment: manifest.ProxyEnvironment) -> bool:
        """Starts, replaces or probes the pod, as needed. Returns whether HAProxy is ready for changes.

        Raises: OSError.
        """
        desired = self.desired_manifest(program, environment)
        worker = self.worker
        if worker is None:
            self._start(manifest.with_unique_uid(desired, os.urandom(6).hex()))
            return False
        state = worker.state
        if (
            state.deleted
            or state.stage is Stage.CLOSED
            or worker.pod.spec.hostNetwork != desired.spec.hostNetwork
        ):
            await self.stop(at_once=True)
            return False
        if state.app_containers[0].phase is not Phase.RUNNING:
            return False
        if self._configurator is None:
            self._attach_volume(worker, program)
        return await self._probe(worker)

    async def stop(self, *, at_once: bool = False) -> None:
        """Stops the pod. Unless `at_once` is set, HAProxy first finishes its open requests."""
        self._configurator = None
        self._applied = None
        self.refused = {}
        if (worker := self.worker) is None:
            return
        state = worker.state
        # If the pod is deleted already, a second PodDeleted is sent only to cut short a grace period
        # (`state.grace_ns`) that is still running.
        if not state.deleted or (at_once and state.grace_ns and state.stage is Stage.STOPPING):
            termination_grace_period_ns = state.plan.grace_ns
            grace_ns = 0 if at_once else termination_grace_period_ns
            # A static pod never gets the leader's confirmation that it is drained.
            await self._registry.tell_by_uid(worker.uid, events.PodDeleted(grace_ns, skip_drain=True))

    async def prepare(self, program: HAProxyProgram, desired: DesiredConfig) -> None:
        """Writes the configuration with which HAProxy is about to start. Raises: ProxyError, OSError."""
        if (worker := self.worker) is None:
            return
        self._attach_volume(worker, program)
        # HAProxy runs with `user` as both its user ID and its group ID. The group may only read `folder`.
        # Without a runAsUser, -1 makes chown change nothing.
        user = worker.pod.spec.containers[0].securityContext.runAsUser or -1
        os.chown(self.folder, -1, user)
        self.folder.chmod(0o2750 if user > 0 else 0o700)
        # HAProxy must own the folders of its Unix sockets. If the pod has a volume "sockets", that is the
        # folder through which the relay connects to the proxy.
        relay_socket_folders = (
            each.volumeSource.hostPath.path for each in worker.pod.spec.volumes if each.name == "sockets"
        )
        for sockets in (self.folder / "sockets", *map(Path, relay_socket_folders)):
            sockets.mkdir(exist_ok=True)
            sockets.chmod(0o700)
            os.chown(sockets, user, user)
        await self.apply(desired)
        self._haproxy_started_at = asyncio.get_running_loop().time()

    async def apply(self, desired: DesiredConfig) -> frozenset[Address]:
        """Applies a configuration. Returns the endpoints that it has removed. Raises: ProxyError, OSError."""
        if self._configurator is None or desired == self._applied:
            return frozenset()
        before, self._applied = self._applied or DesiredConfig(), None
        self.refused = await self._configurator.apply(desired)
        self._applied = desired
        changed = (old for key, old in before.endpoints.items() if old != desired.endpoints.get(key))
        return frozenset().union(*changed).difference(*desired.endpoints.values())

    async def wait_for_open_requests(self, endpoints: frozenset[Address]) -> None:
        """Waits, for at most a second, until HAProxy has no open request to any of these endpoints.

        This lets a terminating backend pod finish its requests. That pod gets SIGTERM only after every agent
        has reported that it no longer routes to the pod. This agent sends its report after this wait. Only
        HAProxy knows whether a keep-alive connection to the pod has a request in progress, so the pod's own
        node could not do the waiting.
        """
        pause = _FIRST_PAUSE_S
        # An error means that HAProxy has exited, and so has no open requests.
        with contextlib.suppress(OSError, ProxyError):
            async with asyncio.timeout(_DRAIN_TIMEOUT_S):
                while self._configurator is not None and await self._configurator.is_using(endpoints):
                    pause *= 2
                    await asyncio.sleep(pause)

    async def counters(self) -> RequestCounters | None:
        """Returns HAProxy's counters of requests, or None if none runs. Raises: ProxyError, OSError."""
        return None if self._configurator is None else await self._configurator.counters()

    def _attach_volume(self, worker: LocalPod, program: HAProxyProgram) -> None:
        """Links `folder` to the pod's volume, and creates the object that configures HAProxy there."""
        # The volume is mounted only in the spawner's mount namespace, to which `spawner_root` leads. `self`
        # is replaced by the agent's pid, so that the link also works in other processes.
        root = self._context.runtime.spawner_root.replace("/proc/self", os.path.realpath("/proc/self"))
        self.folder.parent.mkdir(mode=0o711, exist_ok=True)
        self.folder.unlink(missing_ok=True)
        self.folder.symlink_to(f"{root}{worker.directory.volume(manifest.STATE_VOLUME).absolute()}")
        # The pod keeps its program until it is replaced, even if the node has got a better one since.
        command = tuple(worker.pod.spec.containers[0].command[:1])
        version = manifest.version_of(worker.pod)
        if command == program.command:
            # The file may have been replaced, and the pod runs the old version until its next reload.
            version = min(version, program.version)
        self._configurator = self._make_configurator(self.folder, command, version)
        self._applied = None

    async def _probe(self, worker: LocalPod) -> bool:
        """Checks that HAProxy answers, unless it just has. Sends the result to the pod's state machine."""
        container = worker.state.app_containers[0]
        now = asyncio.get_running_loop().time()
        uid_and_run = (worker.uid, container.run)
        has_answered = uid_and_run == self._answered
        # The caller ticks once a second. The factor keeps a slightly early tick from skipping a probe.
        is_due = now >= self._probed_at + _PROBE_INTERVAL_S * 0.9
        if has_answered and container.ready and not is_due and self._applied is not None:
            return True
        try:
            async with asyncio.timeout(_PROBE_TIMEOUT_S):
                serves = self._configurator is not None and await self._configurator.serves()
        except TimeoutError:
            serves = False
        if serves:
            self._answered = uid_and_run
        if serves or (is_due and (has_answered or now > self._haproxy_started_at + _STARTUP_GRACE_S)):
            self._probed_at = now
            liveness_failure = "" if serves else "HAProxy does not answer"
            readiness_failure = liveness_failure
            # `listeners` has only the ports for which the agent has found an address to listen on.
            if serves and self._applied is not None and not self._applied.listeners:
                readiness_failure = "HAProxy can listen on none of its ports"
            for probe, why in (
                (ProbeType.READINESS, readiness_failure),
                (ProbeType.LIVENESS, liveness_failure),
            ):
                result = events.ProbeResult(
                    manifest.CONTAINER, uid_and_run[1], probe, passed=not why, message=why
                )
                await self._registry.tell_by_uid(worker.uid, result)
        return serves
