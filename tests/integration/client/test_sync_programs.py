"""`SyncClient` in whole programs, which fork, start threads, are interrupted, and exit without closing it."""

import asyncio
import os
import sys
from collections.abc import AsyncIterator

import pytest
import pytest_asyncio

from tests.integration.access.secure_master import secure_master
from tests.waiting import DEADLINE_SECONDS

pytestmark = pytest.mark.asyncio(loop_scope="module")

PRELUDE = f"""
import asyncio, os, signal, sys, threading, traceback
from concurrent.futures import ThreadPoolExecutor
from orchestra.base.errors import Unavailable, UsageError
from orchestra.client import Client, Credentials, SyncClient
from orchestra.pb import core
from tests.waiting import until_blocking

client = SyncClient(sys.argv[1], deadline_seconds={DEADLINE_SECONDS})

def create(name):
    metadata = {{"name": name, "namespace": "default", "labels": {{"test": sys.argv[2]}}}}
    return client.create({{"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata}})

def open_watch():
    watch = client.watch("configmaps", labels=f"test={{sys.argv[2]}}", bookmarks=True)
    next(watch)
    return watch

def next_name(watch):
    return next(event.obj.metadata.name for event in watch if event.obj)

def cause_a_warning(until):
    labels = {{"pod-security.kubernetes.io/warn": "restricted"}}
    client.patch("namespaces", "", "default", {{"metadata": {{"labels": labels}}}})
    pod = core.Pod(metadata={{"name": "p", "namespace": "default"}})
    pod.spec.containers.add(name="c", image="c")
    until_blocking(lambda: client.create(pod, dry_run=True), lambda _: until())

def error_of(function):
    try:
        function()
    except (Unavailable, UsageError) as error:
        return str(error)
"""
PROGRAMS = {
    "fork": """
def in_child(function):
    if not (pid := os.fork()):
        function()
        sys.exit()
    assert os.waitpid(pid, 0)[1] == 0

def after_calls():
    vpn.list()
    in_child(client.version)
    client.version()
    assert "orchestra.aio.rpc.native.channel" not in sys.modules

vpn = client.vpn
in_child(client.version)
client.version()
in_child(after_calls)
watch = open_watch()

def beside_a_watch():
    assert "has forked" in error_of(lambda: next(watch))
    create("from-child")
    assert next_name(client.watch("configmaps", labels="test=fork")) == "from-child"
    assert "orchestra.aio.rpc.native.channel" in sys.modules
    watch.close()
    client.close()

in_child(beside_a_watch)
create("from-parent")
assert [next_name(watch), next_name(watch)] == ["from-child", "from-parent"]
""",
    "threads": """
watch = open_watch()
names = [f"c{number}" for number in range(40)]
with ThreadPoolExecutor(8) as pool:
    assert [each.metadata.name for each in pool.map(create, names)] == names
    assert {next_name(watch) for _ in names} == set(names)
    for close in (lambda watch: watch.close(), lambda watch: client.close()):
        watch = open_watch()
        reading = pool.submit(list, watch)
        close(watch)
        reading.result()
""",
    "interrupt": """
signal.signal(signal.SIGINT, signal.default_int_handler)
watch = open_watch()

def main_thread_waits():
    stack = traceback.extract_stack(sys._current_frames()[threading.main_thread().ident])
    return stack[-1].name == "wait" and any(frame.name == "next_name" for frame in stack)

def interrupt():
    until_blocking(main_thread_waits)
    os.kill(os.getpid(), signal.SIGINT)

threading.Thread(target=interrupt).start()
try:
    next_name(watch)
except KeyboardInterrupt:
    create("afterwards")
assert next_name(watch) == "afterwards"
""",
    "in-an-event-loop": """
async def main():
    client.version()

asyncio.run(main())
asyncio.run(main())
""",
    "exit": """
def events():
    with open_watch() as watch:
        yield watch

suspended = events()
next(suspended)
threading.Thread(target=list, args=(open_watch(),), daemon=True).start()
# This thread's first call comes after the main thread has ended.
threading.Thread(target=lambda: (threading.main_thread().join(), SyncClient(sys.argv[1]).version())).start()
""",
    "call-in-a-callback": """
errors = []
client = SyncClient(sys.argv[1], on_warning=lambda _: errors.append(error_of(client.version)))
cause_a_warning(until=lambda: errors)
assert "cannot make calls" in errors[0]
""",
    "exit-in-a-callback": """
client = SyncClient(sys.argv[1], on_warning=sys.exit)
try:
    cause_a_warning(until=lambda: False)
except SystemExit as error:
    assert "PodSecurity" in error.code
client.version()
""",
    "failed-handshake": """
from orchestra.security.pki.certificates import reproducible_authority
from orchestra.security.pki.keys import new_key

client = SyncClient(sys.argv[1], credentials=Credentials(reproducible_authority(new_key()), token="t"), retry_seconds=0)
assert "not trusted" in error_of(client.version)
assert "GRPC_VERBOSITY" not in os.environ
""",
    "second-asyncio-run": """
client = Client(sys.argv[1])
asyncio.run(client.version())
assert "SyncClient" in error_of(lambda: asyncio.run(client.version()))
asyncio.run(client.close())
""",
}


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def site(tmp_path_factory: pytest.TempPathFactory) -> AsyncIterator[tuple[str, dict[str, str]]]:
    """The master's address, and the variables with credentials, without which no program would use grpcio."""
    authorities = tmp_path_factory.mktemp("user") / "ca.crt"
    async with secure_master(tmp_path_factory.mktemp("master")) as master:
        admin = await master.user("admin", groups=["system:masters"])
        authorities.write_bytes(admin.authorities)
        yield master.address, {"ORCHESTRA_CA_FILE": str(authorities), "ORCHESTRA_TOKEN": admin.token}


@pytest.mark.parametrize("name", PROGRAMS)
async def test_the_program_ends_well_and_prints_nothing(site: tuple[str, dict[str, str]], name: str) -> None:
    address, credentials = site
    environment = {key: value for key, value in os.environ.items() if not key.startswith("GRPC_")}
    # Python warns of every fork in a program with threads.
    python = (sys.executable, "-W", "ignore::DeprecationWarning")
    program = await asyncio.create_subprocess_exec(
        *(*python, "-c", PRELUDE + PROGRAMS[name], address, name),
        env=environment | credentials,
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.STDOUT,
    )
    try:
        async with asyncio.timeout(DEADLINE_SECONDS):
            output, _ = await program.communicate()
    finally:
        if program.returncode is None:
            program.kill()
    assert (output.decode(), program.returncode) == ("", 0)
