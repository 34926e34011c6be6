"""Who is an administrator without credentials: the master's user at the local socket, and no TCP peer."""

import asyncio
import contextlib
import socket
import subprocess
import sys

import aiohttp
import grpc
import pytest
import pytest_asyncio
import uvloop

from orchestra.aio.rpc.contract import CallError, Code
from orchestra.aio.rpc.engine import ENGINE_VARIABLE, GRPCIO
from orchestra.aio.rpc.local_socket import Offer, connect_offered
from orchestra.aio.rpc.native.channel import Http2Channel
from orchestra.base.addresses import host_and_port
from orchestra.base.errors import Unauthorized
from orchestra.base.system.host_processes import trusted_uid
from orchestra.client import Client, Credentials, SyncClient
from orchestra.client.blocking import BlockingReader
from orchestra.hosts.local.addresses import free_port
from orchestra.security.auth.model import LOCAL_PREFIX
from orchestra_agent.masters.identity.join_messages import JoinArguments, JoinExitCode
from orchestra_agent.masters.identity.node_identity import run_join_process
from tests.integration.access.secure_master import secure_master
from tests.integration.cuttable import Cuttable
from tests.integration.features.registry.calls import pull, push
from tests.needs import needs, needs_root
from tests.waiting import DEADLINE_SECONDS

pytestmark = pytest.mark.asyncio(loop_scope="module")

WHOAMI = """
import os, resource, sys
from orchestra.base.errors import Unauthorized
from orchestra.client import SyncClient
def whoami():
    try: print(SyncClient(sys.argv[1]).whoami().name.rpartition(":")[0], flush=True)
    except Unauthorized: print("nobody", flush=True)
"""
# It has the limits of a spawner. Its child removes them, as a pod with CAP_SYS_RESOURCE can remove its own.
BELOW_A_SPAWNER = """
_, hard = resource.getrlimit(10)
resource.setrlimit(10, (1 << 23, hard))
if os.fork():
    os.wait()
else:
    resource.setrlimit(10, (hard, hard))
    whoami()
"""


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def master(tmp_path_factory):
    port = free_port()
    folder = tmp_path_factory.mktemp("master")
    flags = (f"--listen=0.0.0.0:{port}", f"--advertise=127.0.0.1:{port}")
    async with secure_master(folder, *flags, address=f"127.0.0.1:{port}") as master:
        yield master


async def is_owner(address, credentials=Credentials()):  # noqa: B008
    async with Client(address, credentials=credentials, deadline_seconds=DEADLINE_SECONDS) as client:
        try:
            return (await client.whoami()).name.startswith(LOCAL_PREFIX)
        except Unauthorized:
            return False


async def said_by(program, address, *before):
    words = (*before, sys.executable, "-c", WHOAMI + program, address)
    return await asyncio.to_thread(subprocess.check_output, words, text=True)


@pytest.mark.parametrize("host", ["127.0.0.1", "127.0.0.9", "localhost"])
async def test_the_owner_needs_no_set_up_at_any_address(master, host):
    address = f"{host}:{host_and_port(master.address)[1]}"
    for credentials in (Credentials(), Credentials(await master.owner.authorities())):
        assert await is_owner(address, credentials)
        with SyncClient(address, credentials=credentials, deadline_seconds=DEADLINE_SECONDS) as client:
            assert (await asyncio.to_thread(client.whoami)).name.startswith(LOCAL_PREFIX)
        with contextlib.closing(BlockingReader(address, credentials)) as reader:
            await asyncio.to_thread(asyncio.run, reader.list("secrets"))
        await push(address, "web:1", b"layer", credentials)
        assert await pull(address, "web:1", credentials) == b"layer"


async def test_an_agents_event_loop_reaches_the_registry_at_the_local_socket(master):
    await push(master.address, "loop:1", b"layer")
    assert await asyncio.to_thread(uvloop.run, pull(master.address, "loop:1")) == b"layer"


async def test_the_owner_needs_no_set_up_with_the_engine_grpcio(master, monkeypatch):
    monkeypatch.setenv(ENGINE_VARIABLE, GRPCIO)
    assert await is_owner(master.address)


async def test_no_port_trusts_a_tcp_peer_or_a_forwarder_of_the_owner(master):
    for address, method in (
        (master.address, "/orchestra.api.v1.Objects/List"),
        (master.etcd, "/etcdserverpb.KV/Range"),
        (master.peer, "/orchestra.raft.v1.Peers/Hello"),
    ):
        async with grpc.aio.insecure_channel(address) as stock:
            with pytest.raises(grpc.aio.AioRpcError) as refused:
                await stock.unary_unary(method)(b"", timeout=DEADLINE_SECONDS)
        async with Cuttable(address) as forwarder, Http2Channel(forwarder.address) as channel:
            with pytest.raises(CallError) as forwarded:
                await channel.unary_unary(method)(b"", timeout=DEADLINE_SECONDS)
        assert Code[refused.value.code().name] is forwarded.value.code is Code.UNAUTHENTICATED, address
    async with aiohttp.request("GET", f"http://{master.address}/v2/_catalog") as response:
        assert response.status == 401


async def test_a_forwarder_lets_no_node_join(master, tmp_path):
    async with Cuttable(master.address) as forwarder:
        arguments = JoinArguments(str(tmp_path), "n1", forwarder.address, "", "", only_own_master=False)
        assert (await run_join_process(arguments))[0] == JoinExitCode.REFUSED
    arguments = arguments._replace(master=master.address, only_own_master=True)
    assert await run_join_process(arguments) == (JoinExitCode.JOINED, "")


async def test_a_path_to_listen_at_is_no_local_socket(tmp_path):
    address = f"unix:{tmp_path}/api"
    async with (
        secure_master(tmp_path / "m1", f"--listen={address}", address=address),
        grpc.aio.insecure_channel(address) as stock,
    ):
        assert await is_owner(address)
        with pytest.raises(grpc.aio.AioRpcError, match="UNAUTHENTICATED"):
            await stock.unary_unary("/orchestra.api.v1.Objects/List")(b"", timeout=DEADLINE_SECONDS)


async def test_a_descendant_of_a_spawner_is_nobody_without_its_tag_too(master):
    assert await said_by("whoami()", master.address) == "system:local\n"
    assert await said_by(BELOW_A_SPAWNER, master.address) == "nobody\n"


@needs_root
async def test_a_process_in_a_container_is_nobody(master):
    assert await said_by("whoami()", master.address, "unshare", "--pid", "--fork") == "nobody\n"


async def test_a_caller_that_has_exited_is_nobody():
    with socket.socket(socket.AF_UNIX) as listener:
        listener.bind("")
        listener.listen()
        program = f"import socket; socket.socket(socket.AF_UNIX).connect({listener.getsockname()!r})"
        await asyncio.to_thread(subprocess.check_call, [sys.executable, "-c", program])
        with listener.accept()[0] as connected:
            assert trusted_uid(connected) is None


@needs_root
async def test_a_master_that_runs_as_nobody_tells_itself_from_users_outside_of_its_user_namespace():
    program = """
import ctypes, os, socket, sys
from orchestra.base.system.host_processes import trusted_uid
os.setuid(65534)
assert ctypes.CDLL(None).unshare(0x10000000) == 0  # CLONE_NEWUSER
print(trusted_uid(socket.socketpair()[0]), trusted_uid(socket.socket(fileno=0)))
"""
    ours, theirs = socket.socketpair()
    with ours, theirs:
        said = await asyncio.to_thread(subprocess.check_output, [sys.executable, "-c", program], stdin=theirs)
    assert said == b"65534 None\n"


async def test_a_client_asks_again_after_a_restart_and_ignores_who_has_the_old_name(tmp_path):
    address = f"127.0.0.1:{free_port()}"
    async with Http2Channel(address) as channel:
        async with secure_master(tmp_path, f"--listen={address}", address=address):
            await channel.connected()
        old_name = channel.local_socket
        with socket.socket(socket.AF_UNIX) as squatter:
            squatter.bind(old_name)
            squatter.listen()
            async with secure_master(tmp_path, f"--listen={address}", address=address):
                await channel.connected()
                assert channel.local_socket not in ("", old_name)


@needs_root
async def test_a_client_ignores_another_users_socket_with_the_name_of_a_remote_master():
    offer = Offer(id=1, uid=0, is_required=True)
    with (
        socket.create_server(("127.0.0.1", 0)) as forwarder,
        socket.create_connection(forwarder.getsockname()) as dialed,
        socket.socket(socket.AF_UNIX) as squatter,
    ):
        squatter.bind(offer.name_for_port(forwarder.getsockname()[1]))
        program = f"import socket; socket.socket(fileno={squatter.fileno()}).listen()"
        program = f"import os, socket; os.setuid(65534); {program}"
        await asyncio.to_thread(
            subprocess.check_call, [sys.executable, "-c", program], pass_fds=[squatter.fileno()]
        )
        assert connect_offered(offer, dialed, "forwarder:1") is None
        # Root does call a master of that user.
        connect_offered(offer._replace(uid=65534), dialed, "forwarder:1").close()


@needs_root
@needs("nft", "ip")
async def test_behind_nat_the_advertised_address_leads_to_the_local_socket(tmp_path):
    port = free_port()
    rules = """table ip router { chain output {
        type nat hook output priority -100; ip daddr 203.0.113.0/24 dnat to 127.0.0.1; }; }"""
    await asyncio.to_thread(
        subprocess.check_call, ["ip", "route", "add", "203.0.113.0/24", "dev", "lo", "src", "127.0.0.1"]
    )
    await asyncio.to_thread(subprocess.check_call, ["nft", rules])
    flags = ("--name=m1", f"--listen=127.0.0.1:{port}", f"--advertise=203.0.113.1:{port}")
    async with secure_master(tmp_path / "m1", *flags, address=f"127.0.0.1:{port}") as master:
        assert await is_owner(f"203.0.113.1:{port}")
        # Any server there could repeat this master's offer.
        assert not await is_owner(f"203.0.113.2:{port}")
        # An agent that is refused a master's name there tries again over loopback.
        join_string = (await master.owner.create_join_token()).join_string
        folder = tmp_path / "agent"
        folder.mkdir()
        arguments = JoinArguments(
            str(folder), "m1", f"203.0.113.2:{port}", join_string, "", only_own_master=False
        )
        assert await run_join_process(arguments) == (JoinExitCode.JOINED, "")
