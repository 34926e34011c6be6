"""No method of any port answers a caller without credentials or without rights, but the few that are meant to."""

import asyncio
import ssl

import pytest
from google.protobuf.descriptor_pb2 import FileDescriptorProto
from grpc_reflection.v1alpha import reflection_pb2 as reflection

from orchestra.aio.rpc.contract import CallError, Code
from orchestra.client import Credentials
from orchestra.security.auth.tokens import parse_join_string
from tests.integration.access.secure_master import secure_master

HEALTH = {f"/grpc.health.v1.Health/{method}" for method in ("Check", "List", "Watch")}
LOGIN = "/etcdserverpb.Auth/Authenticate"
# The steps of `orchestra login`, which need no credentials. A cluster without a provider does not support them.
SIGN_IN = {
    f"/orchestra.access.v1.SignIn/{method}" for method in ("BeginLogin", "FinishLogin", "Refresh", "Logout")
}


async def methods_of(master, credentials, address):
    call = master.stub(reflection, "ServerReflection", credentials, address).ServerReflectionInfo()
    await call.write(reflection.ServerReflectionRequest(list_services=""))
    paths = []
    for listed in (await call.read()).list_services_response.service:
        await call.write(reflection.ServerReflectionRequest(file_containing_symbol=listed.name))
        files = map(
            FileDescriptorProto.FromString, (await call.read()).file_descriptor_response.file_descriptor_proto
        )
        (service,) = (
            each for file in files for each in file.service if f"{file.package}.{each.name}" == listed.name
        )
        paths += [f"/{listed.name}/{method.name}" for method in service.method]
    call.cancel()
    return paths


async def answers(master, admin, credentials):
    """The status of an empty request to each method of each port."""
    found = {}
    for address, least in ((master.address, 45), (master.peer, 4), (master.etcd, 45)):
        paths, channel = await methods_of(master, admin, address), master.channel(credentials, address)
        assert len(paths) >= least
        for path in paths:
            # An etcd watch answers only to a request to create one.
            request = b"\x0a\x00" if path == "/etcdserverpb.Watch/Watch" else b""
            call = channel.unary_stream(path)(request, metadata=credentials.metadata())
            try:
                first = await call.read()
                found[address, path] = (
                    Code.PERMISSION_DENIED if b"permission denied" in (first or b"") else Code.OK
                )
            except CallError as error:
                found[address, path] = error.code
            call.cancel()
    return found


@pytest.mark.parametrize("how", ["plain", "tls", "wrong token"])
async def test_only_health_answers_without_credentials(tmp_path, how):
    async with secure_master(tmp_path) as master:
        admin = await master.user("admin", groups=["system:masters"])
    stranger = {
        "plain": Credentials(),
        "tls": admin._replace(token=""),
        "wrong token": admin._replace(token=admin.token[:9] + "a" * 32),
    }[how]
    async with secure_master(tmp_path, "--trust-local=false", owner=admin) as master:
        found = await answers(master, admin, stranger)
    others = {(path, code) for (_, path), code in found.items() if code is not Code.UNAUTHENTICATED}
    # A login without a password fails with etcd's own code.
    assert others == {
        *((path, Code.OK) for path in HEALTH),
        (LOGIN, Code.INVALID_ARGUMENT),
        # Its credential is the secret of a fault, in the request.
        ("/orchestra.faults.v1.FaultHolders/Report", Code.PERMISSION_DENIED),
        *((path, Code.UNIMPLEMENTED) for path in SIGN_IN),
    }


async def test_a_user_without_roles_learns_only_about_itself(master):
    found = await answers(master, Credentials(), await master.user("nobody"))
    answered = {
        path.rpartition("/")[2] for (_, path), code in found.items() if code is Code.OK and path not in HEALTH
    }
    # An empty transaction touches no key, and an empty list of claims names none.
    # The overview and the history leave out all that it may not list. ListClients has only its own VPN clients.
    assert answered == {
        "WhoAmI",
        "CanI",
        "Rules",
        "Authorities",
        "Version",
        "Kinds",
        "HomeRoot",
        "ServerReflectionInfo",
        "Txn",
        "CreateSession",
        "EndSession",
        "Overview",
        "History",
        "Claims",
        "ListClients",
    }
    unread = {
        path.rpartition("/")[0]
        for (_, path), code in found.items()
        if code not in (Code.OK, Code.PERMISSION_DENIED) and path not in SIGN_IN
    }
    # These need a request that names something: test_rights.py and test_browser_sessions.py send those.
    assert unread == {
        "/orchestra.api.v1.Objects",
        "/orchestra.insight.v1.Insight",
        "/orchestra.streams.v1.Streams",
        "/orchestra.vpn.v1.Vpn",
        "/etcdserverpb.Auth",
    }


async def test_a_join_token_only_joins(master):
    token = parse_join_string((await master.owner.create_join_token()).join_string).token
    found = await answers(master, Credentials(), await master.bearer(token))
    passed = {
        path
        for (_, path), code in found.items()
        if code is not Code.PERMISSION_DENIED and ".Objects/" not in path
    }
    assert passed == {*HEALTH, *SIGN_IN, LOGIN, "/orchestra.identity.v1.Identity/Join"}


async def test_every_port_speaks_tls_1_3_and_only_the_apis_an_older_one(master):
    context = ssl.create_default_context(cadata=(await master.owner.authorities()).decode())
    context.verify_flags |= ssl.VERIFY_X509_STRICT
    context.set_alpn_protocols(["h2"])
    for address in (master.address, master.peer, master.etcd):
        context.maximum_version = ssl.TLSVersion.TLSv1_3
        _, writer = await asyncio.open_connection(
            *address.split(":"), ssl=context, server_hostname="orchestra.cluster"
        )
        assert writer.get_extra_info("ssl_object").version() == "TLSv1.3"
        writer.transport.abort()
        context.maximum_version = ssl.TLSVersion.TLSv1_2
        if address == master.address:
            (await asyncio.open_connection(*address.split(":"), ssl=context))[1].transport.abort()
            continue
        with pytest.raises(ssl.SSLError, match="PROTOCOL_VERSION"):
            await asyncio.open_connection(*address.split(":"), ssl=context)


async def test_unauthenticated_connections_that_fill_a_port_yield_to_callers(tmp_path, monkeypatch):
    monkeypatch.setattr("orchestra.aio.rpc.native.sockets.CONNECTIONS_MAX", 6)
    async with secure_master(tmp_path) as master:
        ada = await master.user("ada")
        known = master.channel(ada)
        await known.unary_unary("/orchestra.access.v1.Reviews/WhoAmI")(b"", metadata=ada.metadata())
        for _ in range(12):
            await master.channel(ada).connected()
        assert (await master.client(ada).whoami()).name == "ada"
        assert known.is_connected
