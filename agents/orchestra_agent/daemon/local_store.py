"""The agent's on-disk copy of its pods, their ConfigMaps and Secrets, Services, and network settings.

A node that boots while no master is reachable starts its pods from this copy. To limit the wear of SD cards,
a file is written only when its content has changed, and fields that change often, such as readiness, are left
out. Writes are atomic. The folder has mode 0700, because it contains Secrets. Those are also encrypted. The
key is stored with the node's credentials, elsewhere in the agent's data directory (`folder.parent`).

Each pod has its own file. Most other files hold a group of objects, such as all Services and EndpointSlices,
as an `Orders` message.
"""

import asyncio
import ipaddress
from collections.abc import Callable
from pathlib import Path
from typing import NamedTuple

from google.protobuf.message import DecodeError

from orchestra.aio.backoff import Backoff
from orchestra.aio.waiting import in_thread
from orchestra.base.log import get_logger
from orchestra.pb import agent_v1_pb2 as wire
from orchestra.pb import core
from orchestra.store.persistence.disk import Disk, SystemDisk, replace_file
from orchestra_agent.daemon import secret_encryption
from orchestra_agent.network.services.serialization import decode_proxy_ports
from orchestra_agent.node.damaged_files import SUFFIX, move_aside

log = get_logger("agent.store")

# The file names. `_BOOT` holds the last `boot_id()`. Each other file holds the `StoredState` field that is
# named like its constant.
_CONFIGS = "configs"
_BOOT = "boot"
_ADDRESS = "address"
_SERVICES = "routes"
_NETWORK = "network"
_LOOPBACK = "loopback"
_VOLUMES = "volumes"
_INGRESS = "proxy"
_POLICIES = "policies"
_TAKEN_PORTS = "taken-ports"
# These files are encrypted whenever they contain a Secret, or Ingress routing data, which may have TLS keys.
_MAY_BE_ENCRYPTED = (_CONFIGS, _INGRESS)
_POD_PREFIX = "pod-"
_TEMPORARY_SUFFIX = ".tmp"
# Changes within this time are written together.
_BATCH_WAIT_S = 0.2
_RETRY_MS_MIN = 1_000
_RETRY_MS_MAX = 60_000


class StoredState(NamedTuple):
    """What the agent stored before it restarted. A field is empty if its file is missing or damaged."""

    # By uid, each with its last status.
    pods: dict[str, core.Pod]
    # The ConfigMaps and Secrets that the pods use.
    configs: bytes
    # Whether the machine has rebooted since the files were written.
    rebooted: bool
    # A message for each file that could not be read.
    damaged: tuple[str, ...] = ()
    address: str = ""
    # The Services and EndpointSlices.
    services: bytes = b""
    # The address ranges of the cluster and its nodes.
    network: bytes = b""
    # The loopback address (127.x.y.z) of each Service, on a node that cannot give pods their own IP
    # addresses.
    loopback: bytes = b""
    # The PersistentVolumes and PersistentVolumeClaims.
    volumes: bytes = b""
    # The proxy's routes and certificates.
    ingress: bytes = b""
    # The NetworkPolicies. None if the file is damaged. Pods then wait to start until a master has sent the
    # policies again.
    policies: bytes | None = b""
    # The sockets of other programs on ports that Services want to publish.
    taken_ports: bytes = b""


def without_transient_fields(pod: core.Pod, status: core.PodStatus) -> core.Pod:
    """Returns a copy of a pod with `status`, without fields such as readiness that are not worth a write."""
    trimmed = core.Pod()
    trimmed.CopyFrom(pod)
    trimmed.metadata.resourceVersion = ""
    del trimmed.metadata.managedFields[:]
    trimmed.status.CopyFrom(status)
    del trimmed.status.conditions[:]
    trimmed.status.observedGeneration = 0
    for container in (*trimmed.status.initContainerStatuses, *trimmed.status.containerStatuses):
        container.ready = container.started = False
    return trimmed


def _decode_pod(name: str, content: bytes) -> core.Pod:
    """Decodes a stored pod, and checks its uid against the file's name. Raises: DecodeError, ValueError."""
    pod = core.Pod.FromString(content)
    if not pod.metadata.uid or name != _POD_PREFIX + pod.metadata.uid:
        raise ValueError("the pod in it has another uid")
    return pod


def _validate(name: str, content: bytes) -> None:
    """Validates a file that holds no pod. Raises: DecodeError, ValueError."""
    if name in (_CONFIGS, _SERVICES, _NETWORK, _VOLUMES, _INGRESS, _POLICIES):
        wire.Orders.FromString(content)
    elif name == _BOOT and not (content and content.decode().isprintable()):
        raise ValueError("it holds no boot id")
    elif name == _LOOPBACK:
        from orchestra_agent.network.fallback.addresses import decode_assignments

        decode_assignments(content)
    elif name == _TAKEN_PORTS:
        decode_proxy_ports(content)
    elif name == _ADDRESS:
        ipaddress.ip_address(content.decode())


class NodeStateStore:
    """Reads and writes the files. `save_*` and `delete_*` only queue changes, and `run` writes them."""

    def __init__(self, folder: Path, disk: Disk | None = None) -> None:
        self._folder = folder
        self._disk = disk or SystemDisk()
        # By file name: the unencrypted content that is on the disk.
        self._written: dict[str, bytes] = {}
        # By file name: the queued content, a function that returns it, or None to delete the file.
        self._changed: dict[str, bytes | Callable[[], bytes] | None] = {}
        # The names of the files in the latest `flush`. A new file is in neither `_changed` nor `_written`
        # while it is being written, but `delete_other_pods` has to find it.
        self._last_batch: tuple[str, ...] = ()
        self._wake = asyncio.Event()
        self._writing = asyncio.Lock()

    def load(self, boot: str) -> StoredState:
        """Reads all files, and moves damaged ones aside. It does blocking I/O.

        `boot` is the current `boot_id()`. Raises: OSError, OrchestraError.
        """
        self._folder.mkdir(mode=0o700, parents=True, exist_ok=True)
        pods: dict[str, core.Pod] = {}
        damaged: dict[str, str] = {}
        for name in self._disk.names(self._folder):
            # SUFFIX marks a damaged file that an earlier `load` has moved aside.
            if name.endswith(SUFFIX):
                continue
            try:
                if name.endswith(_TEMPORARY_SUFFIX):
                    self._disk.remove(self._folder / name)
                    continue
                content = self._disk.read(self._folder / name)
                if name in _MAY_BE_ENCRYPTED:
                    content = secret_encryption.decrypt(content, self._folder.parent)
                if name.startswith(_POD_PREFIX):
                    pods[name.removeprefix(_POD_PREFIX)] = _decode_pod(name, content)
                else:
                    _validate(name, content)
            except (OSError, ValueError, DecodeError) as error:
                why = error.strerror if isinstance(error, OSError) and error.strerror else str(error)
                damaged[name] = move_aside(self._folder / name, why)
            else:
                self._written[name] = content
        stored_boot = self._written.get(_BOOT, b"").decode()
        if stored_boot != boot:
            self._write({_BOOT: boot.encode()})
        # If the file with the boot id is damaged, assume that a power cut damaged it, which implies a reboot.
        rebooted = _BOOT in damaged or (bool(stored_boot) and stored_boot != boot)
        address = self._written.get(_ADDRESS, b"").decode()
        return StoredState(
            pods,
            self._written.get(_CONFIGS, b""),
            rebooted,
            tuple(damaged.values()),
            address,
            self._written.get(_SERVICES, b""),
            self._written.get(_NETWORK, b""),
            self._written.get(_LOOPBACK, b""),
            self._written.get(_VOLUMES, b""),
            self._written.get(_INGRESS, b""),
            None if _POLICIES in damaged else self._written.get(_POLICIES, b""),
            self._written.get(_TAKEN_PORTS, b""),
        )

    def save_pod(self, pod: core.Pod, status: core.PodStatus) -> None:
        self._queue(
            _POD_PREFIX + pod.metadata.uid,
            without_transient_fields(pod, status).SerializeToString(deterministic=True),
        )

    def delete_pod(self, uid: str) -> None:
        self._queue(_POD_PREFIX + uid, None)

    def delete_other_pods(self, uids: set[str]) -> None:
        for name in (*self._written, *self._changed, *self._last_batch):
            if name.startswith(_POD_PREFIX) and name.removeprefix(_POD_PREFIX) not in uids:
                self._queue(name, None)

    def save_configs(self, dump: Callable[[], bytes]) -> None:
        """Stores ConfigMaps and Secrets. `dump` is called when they are written."""
        self._queue(_CONFIGS, dump)

    def save_address(self, address: str) -> None:
        self._queue(_ADDRESS, address.encode())

    def save_services(self, dump: Callable[[], bytes]) -> None:
        """Stores Services and endpoints. `dump` is called when they are written."""
        self._queue(_SERVICES, dump)

    def save_network(self, dump: Callable[[], bytes]) -> None:
        """Stores the ranges of the cluster and its nodes. `dump` is called when they are written."""
        self._queue(_NETWORK, dump)

    def save_policies(self, dump: Callable[[], bytes]) -> None:
        """Stores the network policies. `dump` is called when they are written."""
        self._queue(_POLICIES, dump)

    def save_taken_ports(self, content: bytes) -> None:
        """Queues the sockets of other programs on ports that Services want to publish."""
        self._queue(_TAKEN_PORTS, content or None)

    def save_loopback(self, dump: Callable[[], bytes]) -> None:
        """Stores the loopback addresses of Services. `dump` is called when they are written."""
        self._queue(_LOOPBACK, dump)

    def save_volumes(self, dump: Callable[[], bytes]) -> None:
        """Stores persistent volumes and claims. `dump` is called when they are written."""
        self._queue(_VOLUMES, dump)

    def save_ingress(self, dump: Callable[[], bytes] | None) -> None:
        """Stores the ingress routes, or with None deletes them. `dump` is called when they are written."""
        self._queue(_INGRESS, dump)

    def _queue(self, name: str, content: "bytes | Callable[[], bytes] | None") -> None:
        # Skip a change that would leave the file as it is. While `flush` is writing, nothing is skipped,
        # because `_written` may then be older than the file.
        if not self._writing.locked() and content == self._written.get(name):
            self._changed.pop(name, None)
            return
        self._changed[name] = content
        self._wake.set()

    async def run(self) -> None:
        """Writes queued changes in batches, and retries after failures. Never returns."""
        backoff = Backoff(_RETRY_MS_MIN, _RETRY_MS_MAX)
        while True:
            await self._wake.wait()
            await asyncio.sleep(_BATCH_WAIT_S)
            self._wake.clear()
            try:
                await self.flush()
                backoff.reset()
            except OSError as error:
                wait_ms = backoff.next_ms()
                log.warning("cannot write the node's pods to its disk", why=error, retry_ms=wait_ms)
                await asyncio.sleep(wait_ms / 1000)
                self._wake.set()

    async def flush(self) -> None:
        """Writes all queued changes. Raises: OSError, in which case the changes stay queued."""
        # One write at a time, so that an older state never replaces a newer one.
        async with self._writing:
            changed, self._changed = self._changed, {}
            self._last_batch = tuple(changed)
            contents = {
                name: content() if callable(content) else content for name, content in changed.items()
            }
            try:
                await in_thread(self._write, contents)
            except OSError:
                self._changed = {**changed, **self._changed}
                raise

    def _write(self, contents: "dict[str, bytes | None]") -> None:
        for name, content in contents.items():
            if content == self._written.get(name):
                continue
            if content is None:
                self._disk.remove(self._folder / name)
                del self._written[name]
            else:
                stored = (
                    secret_encryption.encrypt_if_secret(content, self._folder.parent)
                    if name in _MAY_BE_ENCRYPTED
                    else content
                )
                replace_file(self._disk, self._folder / name, stored, sync_directory=False)
                self._written[name] = content
        # So that new files stay, and deleted ones stay deleted, after a power cut.
        self._disk.sync_directory(self._folder)
