"""Plugins register through sockets in the kubelet's folder, as they do with a kubelet."""

import contextlib
import socket

import pytest

from orchestra.aio.rpc.services import stub
from orchestra.aio.supervisor import Supervisor
from orchestra.pb import plugin_registration_pb2 as pb
from orchestra_agent.node.kubelet_root import KubeletRoot
from orchestra_agent.plugins.contract import PluginRefused
from orchestra_agent.plugins.discovery import NodePlugins
from orchestra_agent.plugins.sockets import PluginConnection, new_server
from tests.waiting import until

SERVICE = pb.DESCRIPTOR.services_by_name["Registration"]


class Registrar:
    """The plugin's side of the protocol, like node-driver-registrar."""

    def __init__(self, **info):
        self.info = pb.PluginInfo(**info)
        self.statuses = []

    async def GetInfo(self, request, context):
        return self.info

    async def NotifyRegistrationStatus(self, request, context):
        self.statuses.append(request.error or request.plugin_registered)
        return pb.RegistrationStatusResponse()


class Handler:
    """Records its calls, and refuses the first `refusals` plugins."""

    def __init__(self):
        self.calls = []
        self.refusals = 0

    async def load(self):
        return self

    async def register(self, plugin):
        if plugin.name == "crashing":
            self.calls.append(("crash",))
            raise ValueError("a bug")
        if self.refusals:
            self.refusals -= 1
            raise PluginRefused("not yet")
        self.calls.append(("register", plugin.name, plugin.endpoint))

    async def unregister(self, plugin):
        self.calls.append(("unregister", plugin.name))


@pytest.fixture
def root(tmp_path):
    # The paths in it are too long for the address of a Unix socket.
    made = KubeletRoot(tmp_path / ("long" * 30))
    made.make_subfolders()
    return made


@pytest.fixture
async def handler(root):
    made = Handler()
    plugins = NodePlugins(root)
    plugins.handlers["CSIPlugin"] = made.load
    async with Supervisor("test") as supervisor:
        supervisor.start("plugins", plugins)
        yield made


@contextlib.asynccontextmanager
async def serving(path, registrar):
    """Serves at a socket that replaces any other at that path, and is left behind afterwards."""
    path.parent.mkdir(exist_ok=True)
    path.unlink(missing_ok=True)
    listener = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM | socket.SOCK_NONBLOCK)
    with contextlib.chdir(path.parent):
        listener.bind(path.name)
    server = new_server()
    server.add(SERVICE, registrar)
    await server.serve_on(listener)
    try:
        yield
    finally:
        await server.stop(0)


@pytest.mark.parametrize("name", ["a.sock", "folder/a.sock"])
async def test_a_plugin_is_registered_again_when_its_socket_is_replaced(root, handler, name):
    path = root.path / "plugins_registry" / name
    first = Registrar(type="CSIPlugin", name="first", endpoint="/var/lib/kubelet/plugins/a/csi.sock")
    async with serving(path, first):
        await until(lambda: first.statuses == [True])
    second = Registrar(type="CSIPlugin", name="second")
    async with serving(path, second):
        await until(lambda: second.statuses == [True])
    path.unlink()

    await until(lambda: len(handler.calls) == 4)
    assert handler.calls == [
        ("register", "first", root.path / "plugins/a/csi.sock"),
        ("unregister", "first"),
        ("register", "second", path),
        ("unregister", "second"),
    ]


async def test_a_refused_plugin_is_told_why_and_tried_again(root, handler):
    handler.refusals = 1
    unknown = Registrar(type="Other", name="unknown")
    known = Registrar(type="CSIPlugin", name="known")
    folder = root.path / "plugins_registry"
    async with serving(folder / "unknown.sock", unknown), serving(folder / "known.sock", known):
        await until(lambda: known.statuses == ["not yet", True] and unknown.statuses)
    assert unknown.statuses[0] == 'the plugin type "Other" is not one of CSIPlugin'


async def test_faulty_plugins_do_not_disturb_the_others(root, handler):
    folder = root.path / "plugins_registry"
    good = Registrar(type="CSIPlugin", name="good")
    lying = Registrar(type="CSIPlugin", name="lying", endpoint="/a\0b")
    async with serving(folder / "good.sock", good), serving(folder / "lying.sock", lying):
        await until(lambda: good.statuses and lying.statuses)
        async with serving(folder / "crashing.sock", Registrar(type="CSIPlugin", name="crashing")):
            await until(lambda: handler.calls.count(("crash",)) >= 3)
    assert good.statuses == [True]
    assert "is not the absolute path of a socket" in lying.statuses[0]


async def test_a_service_for_plugins_starts_at_its_first_call(root):
    servers = []

    async def serve(listener):
        servers.append(new_server())
        servers[0].add(SERVICE, Registrar(name="served"))
        await servers[0].serve_on(listener)

    plugins = NodePlugins(root)
    plugins.add_socket("device-plugins/kubelet.sock", serve)
    path = root.path / "device-plugins/kubelet.sock"
    async with Supervisor("test") as supervisor:
        supervisor.start("plugins", plugins)
        await until(path.is_socket)
        assert not servers
        async with PluginConnection(path) as connection:
            answer = await stub(connection.channel, SERVICE).GetInfo(pb.InfoRequest(), timeout=30)
        await servers[0].stop(0)
    assert answer.name == "served"
