"""The parts of libraries that our programs defer are not loaded early, and still work when they are used."""

from tests.integration.objects.test_imports import loaded_by

SERVER_ONLY = """
from orchestra.base.startup.lazy_modules import defer_aiohttp_client
defer_aiohttp_client()
import orchestra.aio.rpc.http2.http1
"""
CLIENT_IN_THREADS = """
from concurrent.futures import ThreadPoolExecutor
import aiohttp

names = ["ClientSession", "TraceConfig", "WSMsgType", "TCPConnector"]
with ThreadPoolExecutor(len(names)) as threads:
    assert [found.__name__ for found in threads.map(lambda name: getattr(aiohttp, name), names)] == names
assert not hasattr(aiohttp, "no_such_name")
"""
STANDARD_MODULES = """
from orchestra.base.startup.lazy_modules import defer_standard_modules
defer_standard_modules()
import asyncio, resource, tokenize

assert "open" not in vars(tokenize)
limits = resource.getrlimit(resource.RLIMIT_NOFILE)
resource.setrlimit(resource.RLIMIT_NOFILE, (0, limits[1]))
try:
    tokenize.open
except OSError:
    resource.setrlimit(resource.RLIMIT_NOFILE, limits)
else:
    raise AssertionError("it has loaded without a file descriptor")
assert tokenize.detect_encoding(iter([b"# coding: cp1252"]).__next__)[0] == "cp1252"
assert not hasattr(tokenize, "no_such_name")
from textwrap import dedent
assert dedent("  a") == "a"
"""
SYNTAX_TREES = """
from orchestra.base.startup.lazy_modules import defer_standard_modules
defer_standard_modules()
import ast, inspect, json

class Names(ast.NodeVisitor):
    found = []

    def visit_Name(self, node):
        self.found.append(node.id)
        super().generic_visit(node)

assert inspect.getsource(json.JSONDecoder).startswith("class JSONDecoder")
Names().visit(ast.parse("a + f(b)"))
assert Names.found == ["a", "f", "b"]
"""
CODE_FLAGS = """
from orchestra.base.startup.lazy_modules import defer_standard_modules
defer_standard_modules()
import dis, inspect

dis.Bytecode("a")
assert all(getattr(inspect, f"CO_{name}") == flag for flag, name in dis.COMPILER_FLAG_NAMES.items())
"""
STANDARD_EVENT_LOOP = """
import sys
from orchestra.base.startup.lazy_modules import import_asyncio_for_uvloop
import_asyncio_for_uvloop()
import asyncio, uvloop

assert uvloop.run(asyncio.sleep(0, "done")) == "done" and not hasattr(asyncio, "no_such_name")
assert "asyncio.staggered" not in sys.modules
assert asyncio.run(asyncio.sleep(0, "done")) == "done"
assert issubclass(asyncio.SelectorEventLoop, asyncio.BaseEventLoop)
"""
MESSAGE_CLASSES = """
import gc, weakref
from orchestra.base.startup.lazy_messages import defer_message_classes
defer_message_classes()
from orchestra.pb import core, core_v1_pod_pb2, meta, storage

assert "PodSpec" in dir(core_v1_pod_pb2) and "PodSpec" not in vars(core_v1_pod_pb2)
class_of_field = weakref.ref(type(core.Pod().spec))
gc.collect()
assert class_of_field() is core.PodSpec
pod = core.Pod(metadata=meta.ObjectMeta(name="a"), spec={"volumes": [{"name": "b"}]})
assert core.Pod.FromString(pod.SerializeToString()).spec.volumes[0] == core.Volume(name="b")
assert storage.CSIDriver.__module__ == "orchestra.pb.storage_v1_csi_pb2"
assert not hasattr(core_v1_pod_pb2, "NoSuchMessage")
"""
WITHOUT_DOCSTRINGS = """
import asyncio, importlib, pathlib, pkgutil, typing
from orchestra.base.startup.docstrings import drop_docstrings

docstring = asyncio.wait_for.__doc__
drop_docstrings()
assert asyncio.wait_for.__doc__ == asyncio.Queue.__doc__ == pathlib.Path.name.__doc__ == ""
assert docstring not in asyncio.wait_for.__code__.co_consts
assert asyncio.run(asyncio.wait_for(asyncio.sleep(0, "done"), None)) == "done"
# This class has a slot with the name `__doc__`.
assert type(typing.Final)(lambda self, parameters: None).__doc__ is None

from orchestra.base.startup.lazy_messages import defer_message_classes
defer_message_classes()
import email.policy, orchestra_agent, yaml
for found in pkgutil.walk_packages(orchestra_agent.__path__, "orchestra_agent."):
    importlib.import_module(found.name)
from orchestra_agent.agent import Agent
assert (Agent.run.__doc__, Agent.run.__annotations__) == ("", {})
from orchestra_agent.network.routing.paths.probes import PathProbe
from orchestra.cli.flags import Flag
assert PathProbe._replace.__code__ is Flag._replace.__code__
"""
PARSES_A_NAME = r"""
import re
from orchestra.base.startup.lazy_x509 import import_x509

standard_compile = re.compile
import_x509()
assert re.compile is standard_compile
from cryptography import x509

assert not isinstance(x509.name._RFC4514NameParser._STRING_RE, re.Pattern)
name = x509.Name.from_rfc4514_string(r"CN=caf\C3\A9,2.5.4.10=a\,b")
assert [each.value for each in name] == ["a,b", "caf\xe9"]
"""


def test_the_http_server_loads_without_aiohttps_client() -> None:
    loaded = loaded_by(SERVER_ONLY)
    assert "aiohttp.web_server" in loaded
    assert "aiohttp.connector" not in loaded


def test_aiohttps_client_loads_at_its_first_use() -> None:
    assert "aiohttp.connector" in loaded_by(SERVER_ONLY + CLIENT_IN_THREADS)


def test_a_standard_module_loads_at_its_first_use_also_after_a_failure() -> None:
    assert "tokenize" in loaded_by(STANDARD_MODULES)


def test_a_visitor_of_syntax_trees_works_if_it_was_defined_before_ast_has_loaded() -> None:
    assert "_ast" in loaded_by(SYNTAX_TREES)


def test_inspect_knows_all_flags_of_code_objects_without_dis() -> None:
    assert "opcode" in loaded_by(CODE_FLAGS)


def test_asyncios_own_event_loop_loads_at_its_first_use() -> None:
    assert "asyncio.selector_events" in loaded_by(STANDARD_EVENT_LOOP)


def test_a_message_has_one_class_whether_a_field_or_its_name_is_used_first() -> None:
    assert "orchestra.pb.core_v1_volume_pb2" in loaded_by(MESSAGE_CLASSES)


def test_every_module_of_the_agent_loads_without_docstrings() -> None:
    assert "dnslib" in loaded_by(WITHOUT_DOCSTRINGS)


def test_a_star_import_of_the_storage_messages_includes_the_deferred_ones() -> None:
    loaded = loaded_by("from orchestra.pb.storage import *; PersistentVolume(), CSIDriver(), StorageClass()")
    assert "orchestra.pb.storage_v1_csi_pb2" in loaded


def test_the_deferred_parser_of_x509_names_works() -> None:
    assert "cryptography.x509.name" in loaded_by(PARSES_A_NAME)
