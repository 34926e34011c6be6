"""A whole secure master in the test's own process, and callers of each sort."""

import asyncio
import contextlib
import io
import shlex
from pathlib import Path

from orchestra.aio.rpc.channel import open_channel
from orchestra.aio.rpc.services import stub
from orchestra.aio.waiting import first_of
from orchestra.base.errors import Unavailable
from orchestra.base.live_settings import LiveSettings
from orchestra.cli.daemons.master_flags import FLAGS, settings_of
from orchestra.cli.flags import parse
from orchestra.cli.main import run
from orchestra.client import Client, Credentials
from orchestra.client.credentials import NO_CREDENTIALS
from orchestra.hosts.local.addresses import free_ports
from orchestra.master.embedded_backend import open_embedded
from orchestra.master.run import serve
from orchestra.pb import identity_v1_pb2 as identity
from orchestra.security.auth.default_roles import default_bindings, default_roles
from orchestra.security.pki.keys import new_key, public_key_of
from tests.integration.clusters import PATIENT_COMMAND
from tests.waiting import DEADLINE_SECONDS, until


async def typed(line):
    """Runs a command line: its exit code, output and errors."""
    out, err = io.StringIO(), io.StringIO()
    return await run(shlex.split(line), out=out, err=err), out.getvalue(), err.getvalue()


def files_with(folder, *texts):
    return [
        path.name
        for path in folder.rglob("*")
        if path.is_file() and any(text in path.read_bytes() for text in texts)
    ]


class Callers:
    """owner: a client by the peer rule."""

    def __init__(self, address, stack, owner=NO_CREDENTIALS):
        self.address = address
        self.stack = stack
        self.owner = self.client(owner, retry_seconds=DEADLINE_SECONDS)

    def client(self, credentials, **options):
        client = Client(self.address, credentials=credentials, deadline_seconds=DEADLINE_SECONDS, **options)
        self.stack.push_async_callback(client.close)
        return client

    def channel(self, credentials, address=""):
        channel = open_channel(address or self.address, tls=credentials.tls(address or self.address))
        self.stack.push_async_callback(channel.close)
        return channel

    def stub(self, module, service, credentials, address=""):
        return stub(
            self.channel(credentials, address),
            module.DESCRIPTOR.services_by_name[service],
            credentials.metadata,
        )

    async def run(self, line):
        return await typed(f"--server {self.address} {PATIENT_COMMAND} {line}")

    async def good(self, line):
        code, out, err = await self.run(line)
        assert (code, err) == (0, ""), (line, err)
        return out

    async def user(self, name, role="", **options):
        """role: a ClusterRole, granted in the namespace default."""
        made = await self.owner.create_user(name, **options)
        if role:
            await self.good(f"create rolebinding {name} --clusterrole {role} --user {name}")
        return Credentials(made.certificate.authorities, token=made.token)

    async def bearer(self, token):
        return Credentials(await self.owner.authorities(), token=token)

    async def node(self, name, token="", key=b""):
        key = key or new_key()
        calls = self.stub(identity, "Identity", await self.bearer(token))
        made = await calls.Join(identity.JoinRequest(name=name, public_key=public_key_of(key)))
        return Credentials(made.authorities, made.certificate, key)

    async def until_roles(self):
        """The leader makes the default roles after it has started."""
        for kind, count in (
            ("clusterroles", len(default_roles())),
            ("clusterrolebindings", len(default_bindings())),
        ):
            await until(
                lambda kind=kind: self.owner.list(kind),
                lambda found, count=count: len(found.items) >= count,
                retry_on=Unavailable,
            )


@contextlib.asynccontextmanager
async def secure_master(data_dir: Path, *flags: str, owner=NO_CREDENTIALS, address=""):
    """`address` is where to call the master, if the flags have a --listen of their own."""
    api, peer, etcd = (f"127.0.0.1:{port}" for port in free_ports(3))
    parsed = parse(
        FLAGS,
        ["--data-dir", str(data_dir), "--listen", api, "--peer-listen", peer, "--etcd-listen", etcd, *flags],
    )
    settings, stop = settings_of(parsed.options, parsed.given_flags), asyncio.Event()
    backend = await open_embedded(settings)
    assembled = []
    serving = asyncio.create_task(serve(backend, LiveSettings(settings), stop, extend=assembled.append))
    try:
        async with contextlib.AsyncExitStack() as stack:
            master = Callers(address or api, stack, owner)
            master.peer, master.etcd, master.backend = peer, etcd, backend
            # It gets the master's `MasterParts`, before the master serves.
            master.assembled = assembled
            await first_of(asyncio.shield(serving), master.until_roles())
            yield master
    finally:
        stop.set()
        await asyncio.wait([serving])
        await backend.close()
    await serving
