"""Importing Orchestra changes nothing else in a program, and its clients still use the system's resolver."""

import asyncio
import os
import subprocess
import sys
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from orchestra.hosts.local.cluster import LocalCluster
from scripts.installer.programs import ROOT
from tests.integration.clusters import PATIENT_COMMAND
from tests.needs import needs
from tests.waiting import DEADLINE_SECONDS

# Both programs read the names of Orchestra's modules. This one prints the other modules that they import.
_LISTS_LIBRARIES = """
import importlib, sys
for name in sys.stdin.read().split():
    importlib.import_module(name)
print(*(name for name, module in sys.modules.items() if not name.startswith("orchestra") and getattr(module, "__file__", None)))
"""
# Imports those libraries first, and prints what Orchestra's modules then change in them.
_LISTS_CHANGES = """
import builtins, gc, importlib, os, sys

def state():
    found = {"os.environ": dict(os.environ), "sys.path": list(sys.path), "builtins": set(vars(builtins))}
    found["gc"] = gc.isenabled(), gc.get_threshold()
    found["sys.meta_path"] = list(sys.meta_path)
    for name in libraries:
        found[f"sys.modules[{name}]"] = sys.modules[name]
        for key, value in list(vars(sys.modules[name]).items()):
            # Modules also keep counters and lazily filled caches in variables.
            if callable(value) or type(value) is type(sys):
                found[f"{name}.{key}"] = value
            if issubclass(type(value), type):
                found[f"{name}.{key}.*"] = {key: id(each) for key, each in vars(value).items() if callable(each)}
    return found

for name in sys.argv[1:]:
    if name not in sys.modules:
        importlib.import_module(name)
libraries = sorted(set(sys.modules) - {"__main__"})
assert "orchestra" not in libraries
before = state()
for name in sys.stdin.read().split():
    importlib.import_module(name)
exec(os.environ["THEN"])
after = state()
print(*(key for key, value in before.items() if after.get(key) is not value and after.get(key) != value))
"""
# Stands in for mDNS: only getaddrinfo(3) knows this name.
_RESOLVER = """
#define _GNU_SOURCE
#include <dlfcn.h>
#include <netdb.h>
#include <string.h>
int getaddrinfo(const char *name, const char *port, const struct addrinfo *hints, struct addrinfo **found) {
    __typeof__(getaddrinfo) *real = dlsym(RTLD_NEXT, "getaddrinfo");
    return real(name && !strcmp(name, "raspberrypi.local") ? "127.0.0.1" : name, port, hints, found);
}
"""
# Both print whether grpcio has made the call.
_LIBRARY = f"""
import asyncio, os, sys
from orchestra.client import Client

async def main():
    async with Client(sys.argv[1]) as client:
        await client.status(timeout={DEADLINE_SECONDS})

before = dict(os.environ)
asyncio.run(main())
assert os.environ == before
print("grpc" in sys.modules)
"""
_COMMAND = f"""
import os, sys
from orchestra.cli.main import main
assert main(["create", "configmap", f"c{{os.getpid()}}", "--server", sys.argv[1], "{PATIENT_COMMAND}"]) == 0
print("grpc" in sys.modules)
"""


def run_program(program: str, *arguments: str, stdin: str = "", **variables: str) -> list[str]:
    """Runs a program without the tests' settings for grpcio, and returns the words that it prints."""
    environment = {name: text for name, text in os.environ.items() if not name.startswith("GRPC_")}
    command = sys.executable, "-P", "-c", program, *arguments
    return subprocess.check_output(command, input=stdin, env=environment | variables, text=True).split()


def product_modules() -> str:
    """Returns the names of all modules, except those that run when imported or that need Windows."""
    names = []
    for top, package in ((ROOT, "orchestra"), (ROOT / "agents", "orchestra_agent")):
        for path in sorted((top / package).rglob("*.py")):
            if path.stem != "__main__" and "windows" not in path.stem:
                names.append(".".join(path.relative_to(top).with_suffix("").parts).removesuffix(".__init__"))
    return " ".join(names)


def changes_by(modules: str, then: str = "") -> list[str]:
    return run_program(
        _LISTS_CHANGES, *run_program(_LISTS_LIBRARIES, stdin=modules), stdin=modules, THEN=then
    )


def test_importing_every_module_changes_no_library() -> None:
    assert changes_by(product_modules()) == []


def test_patches_are_noticed() -> None:
    patches = "import re; re.compile = print; re.Scanner.scan = print; os.environ['A'] = ''; builtins.a = 1"
    assert {"re.compile", "re.Scanner.*", "os.environ", "builtins"} <= set(
        changes_by("orchestra re", patches)
    )


def test_without_finders_nothing_can_be_imported() -> None:
    """A container's process relies on this between its change of root and its exec."""
    program = "import sys\nsys.meta_path.clear()\ntry: import colorsys\nexcept ImportError: print('refused')"
    assert run_program(program) == ["refused"]


@pytest.fixture
async def port() -> AsyncIterator[str]:
    """The port of a master without TLS and a local socket, the only kind that clients call with grpcio."""
    async with LocalCluster(0, port=0, master_flags=["--insecure", "--trust-local=false"]) as cluster:
        await cluster.leader()
        yield cluster.server.rpartition(":")[2]


@needs("cc")
async def test_clients_resolve_names_as_the_system_does(port: str, tmp_path: Path) -> None:
    resolver = tmp_path / "resolver.so"
    compiler = "cc", "-shared", "-fPIC", "-xc", "-", "-o", resolver
    await asyncio.to_thread(subprocess.run, compiler, input=_RESOLVER, text=True, check=True)
    for program, host, engine, uses_grpcio in (
        (_LIBRARY, "raspberrypi.local", "http2", False),
        (_LIBRARY, "raspberrypi.local", "grpcio", False),
        (_LIBRARY, "127.0.0.1", "grpcio", True),
        (_COMMAND, "raspberrypi.local", "http2", False),
        (_COMMAND, "raspberrypi.local", "grpcio", True),
    ):
        variables = {"LD_PRELOAD": str(resolver), "ORCHESTRA_RPC_ENGINE": engine}
        printed = await asyncio.to_thread(run_program, program, f"{host}:{port}", **variables)
        assert printed[-1] == str(uses_grpcio), (host, engine)
