"""A pod's sandbox, shared by its containers: opens it when the pod's volumes and address are ready."""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import replace
from pathlib import Path

from orchestra.aio.mailbox import MailboxClosed
from orchestra.base.log import get_logger
from orchestra.objects.pods.dns import hostname_of
from orchestra.objects.pods.fencing import needs_lease
from orchestra.objects.pods.restrictions import has_user_namespace
from orchestra.pb import core
from orchestra_agent.node import user_ids as ids
from orchestra_agent.pod_model.lifecycle import events, instructions
from orchestra_agent.pod_model.spec.etc_files import ClusterDns, pod_files
from orchestra_agent.pod_model.spec.resources import limits_of_pod
from orchestra_agent.pods.context import WorkerContext
from orchestra_agent.pods.sandboxes.network_attachment import Attachment
from orchestra_agent.runtime.contract import ResourceLimits, RuntimeFailure, RuntimeLost, SandboxSpec
from orchestra_agent.runtime.spawner.isolation import id_ranges
from orchestra_agent.volumes.directory import PodDirectory
from orchestra_agent.volumes.pod_volumes import PodVolumes

log = get_logger("agent.pod")

_PING = "net.ipv4.ping_group_range"


class PodSandbox:
    """Opens and closes one pod's sandbox, and sends the outcome to the pod's machine.

    pod: its newest manifest. leased: the pod runs only while the node holds a lease.
    allocated: the pod with the resources that the node has allocated to it.
    send: delivers an event to the machine. volume_failed: takes the reason why a volume is not ready.
    """

    def __init__(
        self,
        pod: core.Pod,
        context: WorkerContext,
        directory: PodDirectory,
        volumes: PodVolumes,
        allocated: Callable[[], core.Pod],
        send: Callable[[events.Event], Awaitable[None]],
        volume_failed: Callable[[str], None],
        *,
        leased: bool,
    ) -> None:
        self.pod = pod
        self.leased = leased
        self._context = context
        self._directory = directory
        self._volumes = volumes
        self._allocated = allocated
        self._send = send
        self._volume_failed = volume_failed
        self._stopping = asyncio.Event()

    async def open(self, network: Attachment) -> None:
        """Sends SandboxOpened or SandboxFailed. Raises: RuntimeLost, MailboxClosed."""
        try:
            if await self._open(network):
                await self._send(events.SandboxOpened())
        except (RuntimeLost, MailboxClosed):
            raise
        except Exception as error:  # noqa: BLE001 - the machine reports any failure and retries
            log.warning("a pod's sandbox could not be made", pod=self._title(), why=error)
            await self._send(events.SandboxFailed(str(error) or type(error).__name__))

    def stop_waiting(self) -> None:
        """Ends a wait for the node's address, because the pod ends."""
        self._stopping.set()

    async def close(self) -> None:
        """Closes the sandbox; a failure is logged. Raises: RuntimeLost."""
        try:
            await self._context.runtime.close_sandbox(self.pod.metadata.uid)
        except RuntimeLost:
            raise
        except RuntimeFailure as error:
            log.error("the pod's sandbox could not be closed", error, pod=self._title())

    def _title(self) -> str:
        return f"{self.pod.metadata.namespace}/{self.pod.metadata.name}"

    async def _open(self, network: Attachment) -> bool:
        """False when a volume is not ready; `volume_failed` has the reason then."""
        settings = self._context.settings
        runtime = self._context.runtime
        # Here and not in the constructor: a full disk raises, and the machine retries.
        self._directory.make(self.pod, logs_in=settings.node_log_dir)
        if not await self._volumes.prepare(self._volume_failed):
            return False
        if not network.is_own and any(network.ports.values()):
            await self._wait_for_address()
        if needs_lease(self.pod):
            await self._context.leased()
            self.leased = True
        limits = limits_of_pod(self._allocated(), settings.pod_pids_max)
        links = self._context.network
        dns = ClusterDns(links.nameserver * network.has_cluster_ips, links.domain)
        spec = sandbox_spec(self.pod, network, dns, self._volumes.memory(), limits, leased=self.leased)
        if has_user_namespace(self.pod.spec):
            spec = _with_own_users(spec, self._directory.user_ids)
        await runtime.open_sandbox(spec)
        if not network.is_own:
            await self._context.write_names(self.pod)
        else:
            try:
                await network.connect()
            except (OSError, RuntimeFailure):
                # The next try begins with a new namespace.
                await self.close()
                raise
        return await self._volumes.fill(self._volume_failed)

    async def _wait_for_address(self) -> None:
        """Waits until the machine has the node's address, or until the pod ends."""
        assigned = self._context.address_assigned
        if assigned.is_set():
            return
        message = (
            f"the machine does not have the node's address {self._context.node.address}: the pod waits for it"
        )
        self._context.reporter.record(
            self.pod, instructions.RecordEvent("Warning", "AddressMissing", message, "")
        )
        waits = [asyncio.ensure_future(event.wait()) for event in (assigned, self._stopping)]
        try:
            await asyncio.wait(waits, return_when=asyncio.FIRST_COMPLETED)
        finally:
            for wait in waits:
                wait.cancel()


def sandbox_spec(
    pod: core.Pod,
    network: Attachment,
    dns: ClusterDns,
    memory_volumes: Sequence[tuple[str, int]],
    limits: ResourceLimits,
    *,
    leased: bool,
) -> SandboxSpec:
    """The runtime's description of a pod's sandbox."""
    sysctls = {each.name.replace("/", "."): each.value for each in pod.spec.securityContext.sysctls}
    return SandboxSpec(
        pod.metadata.uid,
        hostname_of(pod, dns.domain),
        share_pids=pod.spec.shareProcessNamespace,
        memory_volumes=tuple(memory_volumes),
        limits=limits,
        leased=leased,
        files=pod_files(pod, network.addresses, _read("/etc/hosts"), _read("/etc/resolv.conf"), dns),
        host_names=pod.spec.hostNetwork,
        host_pids=pod.spec.hostPID,
        host_ipc=pod.spec.hostIPC,
        sysctls=_own_network_sysctls() | sysctls if network.is_own else sysctls,
        own_network=network.is_own,
    )


def _own_network_sysctls() -> dict[str, str]:
    """In its own network any user may listen on port 80 and ping, as with containerd."""
    # The kernel refuses a group that the agent's user namespace lacks.
    last = min(ids.own.count or 1 << 31, 1 << 31) - 1
    return {"net.ipv4.ip_unprivileged_port_start": "0", _PING: f"0 {last}"}


def _with_own_users(spec: SandboxSpec, record: Path) -> SandboxSpec:
    """Adds a user namespace. The kernel refuses a range of groups for ping that goes beyond its ids."""
    sysctls = dict(spec.sysctls)
    match sysctls.get(_PING, "").split():
        case [low, high] if high.isdecimal() and int(high[:16]) >= id_ranges.SIZE:
            sysctls[_PING] = f"{low} {id_ranges.SIZE - 1}"
    return replace(spec, sysctls=sysctls, user_ids=str(record.absolute()))


def _read(path: str) -> str:
    """A file of the node, "" where it has none."""
    try:
        return Path(path).read_text(errors="replace")
    except OSError:
        return ""
