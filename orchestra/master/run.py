"""Runs a master: its store, its API server and, while it is the elected leader, the control plane.

`run_master` opens the store and calls `serve`. `_assemble` creates the components and connects them.
"""

import asyncio
import contextlib
import sys
from collections.abc import AsyncIterator, Callable, Sequence
from functools import partial

from orchestra.aio import notify
from orchestra.aio.collector import CycleCollector
from orchestra.aio.loop_monitor import LoopMonitor
from orchestra.aio.memory import use_one_malloc_arena
from orchestra.aio.supervisor import Escalated, Escalation, Supervisor
from orchestra.aio.time_slicing import use_timed_budgets
from orchestra.aio.waiting import first_of
from orchestra.api.grpc.cluster_info import MasterInfo
from orchestra.api.grpc.failover import FailoverGuard
from orchestra.api.grpc.security.administration import AccessService
from orchestra.api.grpc.security.identity import IdentityService
from orchestra.api.grpc.security.reviews import ReviewsService
from orchestra.api.grpc.security.rules import rules_for
from orchestra.api.grpc.server import GrpcApi
from orchestra.api.requests.tokens import first_token_signer
from orchestra.apiserver import ObjectStore
from orchestra.apiserver.guarded_store import WriteBarrier
from orchestra.base.addresses import host_port
from orchestra.base.clock import SystemClock
from orchestra.base.errors import ApiError
from orchestra.base.live_settings import LiveSettings
from orchestra.base.log import get_logger
from orchestra.base.system.open_files_limit import raise_open_files_limit
from orchestra.base.units import NS_PER_SECOND
from orchestra.features.backups.setup import MasterBackups
from orchestra.features.compose.setup import add_docker_socket, record_deployers
from orchestra.features.diagnosis.control.history.changes import ChangeRecorder
from orchestra.features.registry.api.disk import FOLDER
from orchestra.features.registry.api.service import RegistryService
from orchestra.features.sign_in.api.loader import SignInLoader
from orchestra.features.vpn.api import VPN, VpnService
from orchestra.master.backend import StoreBackend
from orchestra.master.networking.cluster_ranges import MasterNetwork
from orchestra.master.parts import MasterParts
from orchestra.master.planned_stop import PlannedStop
from orchestra.master.security import connect_gate
from orchestra.master.services import FeatureServices, ingress_warnings
from orchestra.master.settings import MasterSettings, host_of
from orchestra.master.store_format import StoreMigrator, refuse_newer_format
from orchestra.master.tree.server import start_access_actors, start_api_actors, start_member_actors
from orchestra.master.web import HttpDispatcher
from orchestra.objects.kinds import SECRET
from orchestra.objects.pattern_worker_hook import PatternAnswer, PatternWorker
from orchestra.pb import access_v1_pb2 as access
from orchestra.pb import identity_v1_pb2 as identity
from orchestra.security.access.encryption.encrypted_store import EncryptedStore
from orchestra.security.access.filters.guard import PortGuard
from orchestra.security.access.keyring.master_keys import MasterKeys
from orchestra.store.kv.local import LocalStore

log = get_logger("master")

STOP_GRACE_SECONDS = 1.0
# How long the API server waits for a writable store. After that it starts anyway, so that an operator can
# list the members of the Raft group and see which are missing.
WRITABLE_SECONDS = 2.0
# How many of this machine's addresses are offered to clients, if the master advertises none.
_ADDRESSES_MAX = 8


async def run_master(
    live: LiveSettings[MasterSettings],
    stop: asyncio.Event,
    branches: Sequence[Supervisor] = (),
    extend: Callable[[MasterParts], None] | None = None,
    escalation: Escalation | None = None,
) -> None:
    """Runs a master until `stop` is set. `branches` are the caller's supervisors, to be listed in its tree.

    `extend` may add to the master's components before it serves.
    Raises: OrchestraError, with a message for the operator. Escalated, only with an `escalation`.
    """
    _tune_process()
    if live.value.virtual_ips:
        from orchestra.master.virtual_ip import prepare_machine

        # Checks that this machine can hold the virtual IPs.
        prepare_machine(live.value)
    with CycleCollector() as collector:
        backend = await _open_unless_stopped(live.value, stop)
        if backend is None:
            return
        store = backend.store
        if isinstance(store, LocalStore):
            # The collector runs a full collection when the heap is larger than expected. The expected size
            # depends on the in-memory store's current keys and their past changes.
            collector.count_records = lambda: len(store.machine) + len(store.machine.history)
        try:
            with (
                LoopMonitor() as loop_monitor,  # Logs slow iterations of the event loop.
                live.subscribe(lambda new: backend.gate.reconfigure(new.caller_limits, new.audit)),
            ):
                await serve(backend, live, stop, loop_monitor, branches, extend, escalation)
        finally:
            await backend.close()


def _tune_process() -> None:
    """Configures the file limit, the allocator and the interpreter."""
    raise_open_files_limit()
    # Threads allocate from glibc's main arena, because every other arena retains free memory.
    use_one_malloc_arena()
    # Make long-running loops yield to the event loop by elapsed time, instead of by a count of their steps.
    use_timed_budgets()
    # While a thread computes, the event loop waits this long for the GIL after each system call.
    sys.setswitchinterval(0.0005)
    # CEL's regular expressions that may be slow to compile are compiled and matched in a worker process.
    PatternWorker.ask = _ask_pattern_worker


def _ask_pattern_worker(
    pattern: bytes, memory_bytes: int, text: bytes, matches_max: int
) -> PatternAnswer | None:
    # Imported here, because most clusters have no expensive pattern.
    from orchestra.master.pattern_worker import compile_and_match

    return compile_and_match(pattern, memory_bytes, text, matches_max)


async def _open_unless_stopped(settings: MasterSettings, stop: asyncio.Event) -> StoreBackend | None:
    """Opens the store and returns it, or returns None if `stop` is set first."""
    opening = asyncio.ensure_future(_open_backend(settings))
    stopping = asyncio.ensure_future(stop.wait())
    try:
        await asyncio.wait((opening, stopping), return_when=asyncio.FIRST_COMPLETED)
    finally:
        stopping.cancel()
        if not opening.done():
            opening.cancel()
            await asyncio.wait((opening,))
    return None if opening.cancelled() else opening.result()


async def _open_backend(settings: MasterSettings) -> StoreBackend:
    if settings.etcd:
        from orchestra.master.etcd_backend import open_etcd

        return await open_etcd(settings)
    from orchestra.master.embedded_backend import open_embedded

    return await open_embedded(settings)


async def serve(
    backend: StoreBackend,
    live: LiveSettings[MasterSettings],
    stop: asyncio.Event,
    loop_monitor: LoopMonitor | None = None,
    branches: Sequence[Supervisor] = (),
    extend: Callable[[MasterParts], None] | None = None,
    escalation: Escalation | None = None,
) -> None:
    """Serves the API on an open store, and takes part in the leader election, until `stop` is set.

    Raises: OrchestraError when the store fails, Escalated.
    """
    async with _assemble(backend, live, loop_monitor, escalation) as parts:
        settings = live.value
        network = parts.network
        server = parts.server
        for branch in branches:
            parts.supervisor.adopt(branch)
        if extend is not None:
            extend(parts)
        start_access_actors(parts)
        migrator = StoreMigrator(parts.objects, backend.masters_not_ready, network.choose_ranges)
        parts.supervisor.start("migrations", migrator.run)
        await _wait_writable(parts.objects, backend.gate.keys, network)
        start_api_actors(parts)
        port = parts.port = await server.start(settings.listen, settings.further_hosts)
        try:
            await start_member_actors(parts)
            log.info("serving", master=settings.name, listen=settings.listen, port=port)
            async with _serve_metrics(settings.metrics_listen, server):
                notify.report_ready("serving")  # To systemd, like sd_notify.
                # The others never return, and end only by raising.
                await first_of(
                    stop.wait(),
                    backend.failed(),
                    network.keep_initializing(),
                    refuse_newer_format(backend.store),
                    *(() if escalation is None else (escalation.wait(),)),
                )
                if stop.is_set():
                    parts.planned_stop.record()
                await backend.transfer_leadership()
        except Escalated:
            await backend.transfer_leadership()
            raise
        finally:
            parts.web.stop()
            await server.stop(STOP_GRACE_SECONDS)
    # The control plane has stopped by now, so it cannot take the closed sessions for failed nodes meanwhile.
    await parts.save_history()


@contextlib.asynccontextmanager
async def _assemble(
    backend: StoreBackend,
    live: LiveSettings[MasterSettings],
    loop_monitor: LoopMonitor | None,
    escalation: Escalation | None,
) -> AsyncIterator[MasterParts]:
    """Creates the components of a master. Its actors stop at the end of the block."""
    clock = SystemClock()
    settings = live.value
    async with (
        Supervisor("master", escalation=escalation) as supervisor,
        contextlib.AsyncExitStack() as stack,
    ):
        parts = MasterParts(backend, live, supervisor)
        started_seconds = clock.wall_ns() // NS_PER_SECOND
        secrets = EncryptedStore(backend.store, backend.gate.keys)
        # The lambda selects the kinds whose field values must be kept out of the dashboard's history.
        parts.changes = ChangeRecorder(clock, lambda kind: kind is SECRET or secrets.encrypts(kind))
        objects = await connect_gate(
            backend,
            settings,
            clock,
            secrets,
            parts.changes,
            ingress_warnings=ingress_warnings,
            record_deployers=record_deployers,
        )
        objects.guarded_store.barrier = WriteBarrier("this master has not read or migrated the store yet")
        election = backend.election
        gate = backend.gate
        network = stack.enter_context(contextlib.closing(MasterNetwork(objects, settings, gate.keys)))
        info = MasterInfo(
            name=settings.name,
            started_seconds=started_seconds,
            disk_bytes_written=lambda: backend.disk_bytes_written,
            actors=supervisor.status,
            live_addresses=backend.live_addresses,
            add_metrics=parts.add_metrics,
            loop_monitor=loop_monitor,
            cluster_address=settings.cluster_address,
            cluster_id=backend.cluster_id,
        )
        registry = _open_registry(backend, settings, stack)
        web = HttpDispatcher(backend, objects, registry, services=lambda: parts.services, flags=live.flags)
        server = GrpcApi(
            objects,
            info,
            leader=lambda: election.leader,
            leader_changed=election.changed,
            members=backend.members,  # Manages the masters' Raft group. None on etcd.
            node_ping_timeout_ms=settings.node_ping_timeout_ms,
            guard=FailoverGuard(PortGuard(gate, rules_for(objects.kinds)), backend.contact),
            tls=gate.keys.dial_tls,  # The TLS settings for calls to other masters.
            web=web.answer,
        )
        parts.services = FeatureServices(server, registry)
        parts.services.drains.record = parts.changes.record
        parts.backups = MasterBackups(parts.services.backups, backend, live, lambda: parts.port)
        parts.metrics_sources.append(parts.backups.add_metrics)
        server.outbound.front_proxy = gate.keys.front_proxy_client
        # The OpenID Connect providers follow the settings, and are called with the same HTTPS client.
        gate.sign_in.transport = server.outbound
        stack.enter_context(contextlib.closing(gate.sign_in))
        stack.enter_context(live.subscribe(lambda new: gate.sign_in.configure(new.authentication)))
        services = {**access.DESCRIPTOR.services_by_name, **identity.DESCRIPTOR.services_by_name}
        # `hub` is None unless this master is the leader.
        issuer = IdentityService(gate, objects, lambda: server.hub, backend.addresses, settings.shared_hosts)
        server.add(services["Identity"], issuer)
        # The leader sends a new pod to its node with a signed ServiceAccount token, to save the node a call.
        server.token_signer = partial(first_token_signer, gate, objects)
        server.is_node_revoked = lambda node: node not in gate.credential_cache.by_node
        server.add(services["Reviews"], ReviewsService(gate))

        def addresses() -> list[str]:
            return _master_addresses(backend, settings, parts.port, network)

        server.add(services["SignIn"], SignInLoader(gate, addresses))
        server.add(services["Access"], AccessService(gate, objects, secrets, addresses, backend.members))
        server.add(VPN, VpnService(gate, objects, lambda: server.hub, server.forwarding))
        add_docker_socket(server, gate)
        parts.planned_stop = PlannedStop(settings.data_dir, settings.name, election)
        parts.objects = objects
        parts.network = network
        parts.registry = registry
        parts.web = web
        parts.server = server
        parts.secrets = secrets
        yield parts


def _open_registry(
    backend: StoreBackend, settings: MasterSettings, stack: contextlib.AsyncExitStack
) -> RegistryService:
    registry = RegistryService(
        backend.store,
        backend.gate,
        # With etcd, masters do not lock their data directory, and so may share one. Each then needs its own
        # image folder, or their garbage collections would delete each other's blobs.
        folder=settings.data_dir / (f"{FOLDER}-{settings.name}" if settings.etcd else FOLDER),
        masters=backend,  # Provides the addresses of all masters.
        hosts=(host_of(settings.listen), host_of(settings.advertise), *settings.tls_names),
        unavailable_reason=lambda: backend.contact.problem,
    )
    stack.push_async_callback(registry.close)
    return registry


def _master_addresses(
    backend: StoreBackend, settings: MasterSettings, port: int, network: MasterNetwork
) -> list[str]:
    """Returns the API addresses that a joining machine or a user is given for the masters.

    If no master advertises an address, these are the addresses of this machine.
    """
    advertised = list(dict.fromkeys(filter(None, (*backend.addresses(), settings.api_address(port)))))
    if advertised:
        return advertised
    hosts = network.own_addresses()[:_ADDRESSES_MAX] or ["127.0.0.1"]
    return [host_port(host, port) for host in hosts]


@contextlib.asynccontextmanager
async def _serve_metrics(listen: str, server: GrpcApi) -> AsyncIterator[None]:
    """Serves /metrics if an address is given. The code is loaded only then."""
    if not listen:
        yield
        return
    from orchestra.aio.prometheus import serve_metrics

    async with serve_metrics(listen, server.metrics) as port:
        log.info("serving metrics", listen=listen, port=port)
        yield


async def _wait_writable(objects: ObjectStore, keys: MasterKeys, network: MasterNetwork) -> None:
    """Waits up to WRITABLE_SECONDS for the first writes, which need a majority of the masters.

    They create the cluster's cryptographic keys, its address ranges and the default namespaces.
    """
    try:
        async with asyncio.timeout(WRITABLE_SECONDS):
            # A cluster without access control needs no keyring.
            await keys.wait_until(lambda: keys.has_keyring or not keys.is_secure)
            await network.initialize()
            await objects.guarded(guards=()).ensure_namespaces()
    except (ApiError, TimeoutError) as error:
        why = str(error) or "no majority of masters answers, or this one is still loading its store"
        log.warning("the store is not writable yet", why=why)
