"""Opens (creates) and closes (removes) a pod's sandbox: the namespaces and cgroup that its containers share.

Before the container runtime creates the sandbox, the pod waits for its volumes, and if necessary for the
node's IP address and for the node's lease.
"""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import replace
from functools import partial
from pathlib import Path

from orchestra.aio.mailbox import MailboxClosed
from orchestra.aio.waiting import first_of, in_daemon_thread
from orchestra.base.errors import ApiError
from orchestra.base.log import get_logger
from orchestra.objects.pods.dns import hostname_of
from orchestra.objects.pods.fencing import needs_lease, needs_long_lease
from orchestra.objects.pods.isolation import DOCKER_OPTIONS, DOCKER_SOCKET
from orchestra.objects.pods.phases import PREDECESSORS
from orchestra.objects.pods.restrictions import has_user_namespace
from orchestra.pb import core
from orchestra_agent.node import user_ids as ids
from orchestra_agent.node.facts import enforces_selinux
from orchestra_agent.node.operations import OPERATIONS
from orchestra_agent.pod_model.lifecycle import events, instructions
from orchestra_agent.pod_model.spec.etc_files import ClusterDns, pod_files
from orchestra_agent.pod_model.spec.resources import limits_of_pod
from orchestra_agent.pod_model.spec.restrictions import why_no_sandbox
from orchestra_agent.pods.context import WorkerContext
from orchestra_agent.pods.sandboxes.network_attachment import NetworkAttachment
from orchestra_agent.runtime.contract import ResourceLimits, RuntimeFailure, RuntimeLost, SandboxSpec
from orchestra_agent.runtime.spawner.isolation import id_ranges
from orchestra_agent.volumes.directory import PodDirectory
from orchestra_agent.volumes.failures import PodRejected
from orchestra_agent.volumes.pod_volumes import PodVolumes

log = get_logger("agent.pod")

_PING_GROUP_RANGE = "net.ipv4.ping_group_range"


class PodSandbox:
    """Opens and closes one pod's sandbox.

    pod: the newest manifest, which the worker updates.
    allocated: returns the pod's manifest with the resources that the node has allocated to it.
    send: delivers an event to the pod's state machine.
    volume_failed: called with the reason why a volume is not ready, for the pod's status. `open` keeps
        waiting for that volume.
    leased: True if a restarted agent takes over a leased pod whose sandbox is already open. For other leased
        pods, `open` sets the attribute once the node has its lease.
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

    async def open(self, network: NetworkAttachment) -> None:
        """Opens the sandbox, and sends SandboxOpened or SandboxFailed. Raises: RuntimeLost, MailboxClosed."""
        try:
            with OPERATIONS.pod_worker("create"):
                is_open = await self._open(network)
            if is_open:
                await self._send(events.SandboxOpened())
        except (RuntimeLost, MailboxClosed):
            raise
        except PodRejected as rejection:
            await self._send(events.PodFailed(rejection.reason, str(rejection)))
        except Exception as error:  # noqa: BLE001 - the state machine reports any failure and retries
            log.warning("a pod's sandbox could not be made", pod=self._title(), why=error)
            await self._send(events.SandboxFailed(str(error) or type(error).__name__))

    def stop_waiting(self) -> None:
        """Ends the wait for the node's address or lease, because the pod is stopping."""
        self._stopping.set()

    async def close(self) -> None:
        """Closes the sandbox; a failure is logged. Raises: RuntimeLost."""
        try:
            with OPERATIONS.runtime("stop_podsandbox"):
                await self._context.runtime.close_sandbox(self.pod.metadata.uid)
        except RuntimeLost:
            raise
        except RuntimeFailure as error:
            log.error("the pod's sandbox could not be closed", error, pod=self._title())
        self._context.close_docker_socket(self.pod.metadata.uid)

    def _title(self) -> str:
        return f"{self.pod.metadata.namespace}/{self.pod.metadata.name}"

    async def _why_no_sandbox(self) -> str:
        """Returns why the node cannot confine the pod as it asks, or "".

        A handler that has passed is saved, so that the pod starts after a reboot without a master.
        """
        name = self.pod.spec.runtimeClassName
        if not name:
            return why_no_sandbox(self.pod, "", enforces_selinux=enforces_selinux())
        try:
            handler = self._directory.saved_handler() or await self._context.runtime_handler(name)
        except ApiError as error:
            return f'Failed to create pod sandbox: cannot read RuntimeClass "{name}": {error}'
        why = why_no_sandbox(self.pod, handler, enforces_selinux=enforces_selinux())
        if not why:
            self._directory.save_handler(handler)
        return why

    async def _open(self, network: NetworkAttachment) -> bool:
        """Opens the sandbox. Returns False if it is refused, or the pod is torn down during a wait."""
        settings = self._context.settings
        runtime = self._context.runtime
        # The directories are created here, not in the constructor, so that a failure is retried.
        await in_daemon_thread(partial(self._directory.make, self.pod, logs_in=settings.node_log_dir))
        if why := await self._why_no_sandbox():
            await self._send(events.SandboxFailed(why))
            return False
        if PREDECESSORS in self.pod.metadata.annotations:
            from orchestra_agent.pods.sandboxes.predecessors import take_over

            await take_over(self.pod, self._directory, self._context.finished_pod)
        # `populate`, at the end, writes the volumes' files, which has to wait until the sandbox has mounted
        # the tmpfs volumes.
        if not await self._volumes.prepare(self._volume_failed):
            return False
        # The lease comes before the mount. The masters give the volume to another node when the lease has
        # expired, so by then this pod must have failed and unmounted it, even if it has never started.
        if self._volumes.has_csi_volumes and not (
            await self._wait_for_lease() and await self._volumes.mount_csi_volumes(self._volume_failed)
        ):
            return False
        # A pod on the node's network that declares a port needs the node's IP address to listen on.
        if not network.has_own_namespace and any(network.ports.values()):
            await self._wait_for_address()
        if not await self._wait_for_lease():
            return False
        limits = limits_of_pod(self._allocated(), settings.pod_pids_max)
        node_network = self._context.network
        nameserver = node_network.nameserver if network.has_cluster_ips else ""
        dns = ClusterDns(nameserver, node_network.domain, network.is_in_host_namespace)
        build_spec = partial(
            sandbox_spec,
            network=network,
            dns=dns,
            memory_volumes=self._volumes.tmpfs_volumes(),
            limits=limits,
            leased=self.leased,
        )
        if DOCKER_OPTIONS in self.pod.metadata.annotations:
            from orchestra_agent.pods.sandboxes.docker_sandbox import docker_sandbox_spec

            spec = docker_sandbox_spec(self.pod, build_spec, network, self._context)
        else:
            spec = build_spec(self.pod)
        if huge_page_volumes := self._volumes.huge_page_volumes():
            spec = replace(spec, huge_page_volumes=huge_page_volumes)
        if has_user_namespace(self.pod.spec):
            spec = _with_user_namespace(spec, record_file=self._directory.user_ids)
        if network.is_in_machine_network:
            await network.close_private_ports()
        with OPERATIONS.runtime("run_podsandbox"):
            await runtime.open_sandbox(spec)
        await network.guard_ports()
        if network.is_in_machine_network:
            await self._context.write_service_names(self.pod)
        else:
            try:
                await network.connect()
            except (OSError, RuntimeFailure):
                # The next attempt has to begin with a new network namespace.
                await self.close()
                raise
        is_populated = await self._volumes.populate(self._volume_failed)
        if is_populated and DOCKER_SOCKET in self.pod.metadata.annotations:
            await self._context.open_docker_socket(self.pod)
        return is_populated

    async def _wait_for_address(self) -> None:
        """Waits until the node's IP address is assigned to a network interface, or until the pod stops."""
        assigned = self._context.address_assigned
        if assigned.is_set():
            return
        message = (
            f"the machine does not have the node's address {self._context.node.address}: the pod waits for it"
        )
        self._context.reporter.record(
            self.pod, instructions.RecordEvent("Warning", "AddressMissing", message, container="")
        )
        await first_of(assigned.wait(), self._stopping.wait())

    async def _wait_for_lease(self) -> bool:
        """Waits until the node has its lease, if the pod needs that. Returns False if the pod stops first."""
        if needs_long_lease(self.pod):
            await first_of(self._context.wait_for_long_lease(self.pod.metadata.uid), self._stopping.wait())
            if self._stopping.is_set():
                return False
        if self.leased or not needs_lease(self.pod):
            return True

        async def acquire() -> None:
            await self._context.wait_for_lease()
            # No await may come before this line, or the lease could expire without stopping the pod.
            self.leased = True

        await first_of(acquire(), self._stopping.wait())
        return self.leased


def sandbox_spec(
    pod: core.Pod,
    network: NetworkAttachment,
    dns: ClusterDns,
    memory_volumes: Sequence[tuple[str, int]],
    limits: ResourceLimits,
    *,
    leased: bool,
) -> SandboxSpec:
    """Builds the container runtime's description of a pod's sandbox.

    `memory_volumes` has the directory and the size in bytes of each emptyDir in memory.
    """
    sysctls = {each.name.replace("/", "."): each.value for each in pod.spec.securityContext.sysctls}
    return SandboxSpec(
        pod.metadata.uid,
        hostname_of(pod, dns.domain),
        share_pids=pod.spec.shareProcessNamespace,
        memory_volumes=tuple(memory_volumes),
        limits=limits,
        leased=leased,
        files=pod_files(
            pod, network.addresses, _read_node_file("/etc/hosts"), _read_node_file("/etc/resolv.conf"), dns
        ),
        host_names=pod.spec.hostNetwork,
        host_pids=pod.spec.hostPID,
        host_ipc=pod.spec.hostIPC,
        sysctls=_own_network_sysctls() | sysctls if network.has_own_namespace else sysctls,
        own_network=network.has_own_namespace,
        in_host_namespace=network.is_in_host_namespace,
    )


def _own_network_sysctls() -> dict[str, str]:
    """Returns sysctls that let any user ping and listen on low ports, as containerd's defaults do."""
    # The kernel refuses a range with a group that does not exist in the agent's user namespace.
    highest_gid = min(ids.highest_gid(), (1 << 31) - 1)
    return {"net.ipv4.ip_unprivileged_port_start": "0", _PING_GROUP_RANGE: f"0 {highest_gid}"}


def _with_user_namespace(spec: SandboxSpec, record_file: Path) -> SandboxSpec:
    """Adds a user namespace, for `hostUsers: false`.

    The runtime chooses which of the node's uids and gids the pod gets, and saves its choice in `record_file`.
    """
    # The kernel refuses a ping_group_range that exceeds the ids of the namespace, so it is capped. Without
    # `[:16]`, int() would raise on thousands of digits.
    sysctls = dict(spec.sysctls)
    match sysctls.get(_PING_GROUP_RANGE, "").split():
        case [low, high] if high.isdecimal() and int(high[:16]) >= id_ranges.SIZE:
            sysctls[_PING_GROUP_RANGE] = f"{low} {id_ranges.SIZE - 1}"
    return replace(spec, sysctls=sysctls, user_ids=str(record_file.absolute()))


def _read_node_file(path: str) -> str:
    """Returns the text of a file on the node, or "" if it cannot be read."""
    try:
        return Path(path).read_text(errors="replace")
    except OSError:
        return ""
