"""The program of an image: it is PID 1, is stopped, has a terminal, a user and capabilities as under runc."""

import asyncio
import os
import signal
import subprocess
from dataclasses import replace

import pytest

from orchestra_agent.pod_model.spec.security import IMAGE_CAPABILITIES, capability_mask
from orchestra_agent.runtime.contract import CommandStreams, Root, Security
from orchestra_agent.runtime.launcher import clear_leftovers
from orchestra_agent.runtime.local import LocalRuntime
from tests.images import busybox, layer
from tests.integration.machine import SLEEP, Machine, comm, exists
from tests.integration.test_spawner_renewal import newer_version
from tests.needs import needs_root, require
from tests.waiting import DEADLINE_SECONDS, until

pytestmark = needs_root

USUAL = Security(capabilities=IMAGE_CAPABILITIES, new_privileges=True, seccomp="", of_image=True)
ACCOUNTS = {
    "etc/passwd": "root:x:0:0::/root:/bin/sh\napp:x:1000:1001::/app:/bin/sh\ntwin:x:1000:1002::/twin:/bin/sh\n",
    "etc/group": "# old:x:9:app\nwheel:x:10:root,app\nbroken:x::app\nother:x:2000:twin\n",
}
# Ways to take a signal that /proc does not show. Each says what it has done once it reads a line.
SIGNALS = r"""
#include <signal.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>
static void again(int number) { raise(number); }
static void once(int number) {}
int main(int count, char **words) {
    sigset_t term; sigemptyset(&term); sigaddset(&term, SIGTERM);
    struct sigaction action = {.sa_handler = strcmp(words[1], "again") ? once : again, .sa_flags = SA_RESETHAND};
    int waits = !strcmp(words[1], "waits"), number;
    if (!waits) sigaction(SIGTERM, &action, 0);
    sigprocmask(SIG_BLOCK, &term, 0);
    write(1, "up\n", 3);
    sigset_t none; sigemptyset(&none);
    if (waits) sigwait(&term, &number); else sigsuspend(&none);
    sigprocmask(SIG_SETMASK, &none, 0);
    write(1, "stopping\n", 9);
    getchar();
    if (!strcmp(words[1], "crashes")) *(volatile int *)0 = 0;
    return 7;
}
"""


@pytest.fixture(scope="module")
def root(tmp_path_factory):
    require("musl-gcc")
    folder = tmp_path_factory.mktemp("image")
    for each in (busybox(), layer(ACCOUNTS)):
        subprocess.run(["tar", "-xC", folder], input=each, check=True)
    compiler = ["musl-gcc", "-static", "-w", "-xc", "-", "-o", folder / "bin/signals"]
    subprocess.run(compiler, input=SIGNALS.encode(), check=True)
    (folder / "opt").mkdir(exist_ok=True)
    capable = folder / "opt/busybox"
    capable.write_bytes((folder / "bin/busybox").read_bytes())
    capable.chmod(0o755)
    # NET_BIND_SERVICE, permitted and effective.
    os.setxattr(capable, "security.capability", bytes.fromhex("0100000200040000" + "00" * 12))
    folder.chmod(0o755)
    return Root("image", (str(folder),))


@pytest.fixture
async def machine(tmp_path):
    runtime = await LocalRuntime.open(tmp_path, "namespaces")
    await runtime.recover()
    found = Machine(runtime, tmp_path)
    await found.pod("p")
    yield found
    await found.close()
    assert clear_leftovers(tmp_path) == 0, "a process was left"


async def output(machine, root, script, name="main", pod="p", security=USUAL, **words):
    await machine.start(pod, ["sh", "-ec", script], name, root=root, security=security, **words)
    assert (await machine.exit()).code == 0, machine.said(pod, name)
    return machine.said(pod, name).split()


async def stopped(machine, root, argv):
    await machine.start("p", argv, root=root, security=USUAL, stdin=True)
    await machine.until_said("p", "up")
    await machine.runtime.signal("p/main/1", signal.SIGTERM, 500)


async def test_the_program_is_pid_1_unless_it_shares_a_namespace(machine, root):
    # The later ones are forked ahead, in turns with those that have no image.
    for turn in "abc":
        assert await output(machine, root, "echo $$ >/proc/1/fd/1", turn) == ["1"]
        assert await output(machine, Root(), "echo $$", turn * 2, security=None) == ["2"]
    await machine.pod("shared", share_pids=True)
    assert await output(machine, root, "echo $$; cat /proc/1/comm", pod="shared") == ["2", "orchestra-pause"]
    await machine.start("p", SLEEP, root=root, security=USUAL)
    assert await output(machine, root, "cat /proc/1/comm", "debug", target="p/main/1") == ["sleep"]


@pytest.mark.parametrize(
    "argv",
    [
        ["sh", "-c", "echo up; exec sleep 1000"],
        ["sh", "-c", "while echo up; do sleep 1000; done"],
        ["sh", "-c", "echo up; busybox sleep 1h & wait"],
        ["sh", "-c", "echo up; tail -f /dev/null; echo"],
    ],
)
async def test_an_idle_pid_1_without_a_handler_ends_of_its_stop_signal(machine, root, argv):
    await stopped(machine, root, argv)
    found = await machine.exit()
    assert (found.code, found.signal) == (143, 15)


@pytest.mark.parametrize(
    "script",
    [
        "echo up; read line; echo done",
        "sleep 1000 & echo up; until read -t 0.1 line; do sleep 0.01; done; echo done",
        "echo up; exec awk '{print \"done\"; exit}'",
    ],
)
async def test_a_working_pid_1_without_a_handler_finishes_its_task(machine, root, script):
    await stopped(machine, root, ["sh", "-c", script])
    assert (await machine.runtime.exec_sync("p/main/1", ["true"], 100)).code == 0
    os.write(task := await machine.runtime.attach("p/main/1"), b"task\n")
    os.close(task)
    await machine.runtime.close_stdin("p/main/1")
    assert ((await machine.exit()).code, machine.said("p")) == (0, "up\ndone")


async def test_a_shell_goes_on_after_a_sleep_that_ends_in_its_grace_period(machine, root):
    await stopped(machine, root, ["sh", "-c", "sleep 400 & echo up; wait; echo done"])
    assert (await machine.runtime.exec_sync("p/main/1", ["true"], 100)).code == 0
    await machine.runtime.exec_detached("p/main/1", ["killall", "sleep"], None)
    assert ((await machine.exit()).code, machine.said("p").split()[-1]) == (0, "done")


async def test_a_command_in_a_sleeping_container_finishes(machine, root):
    await machine.start("p", SLEEP, root=root, security=USUAL)
    command = await machine.runtime.exec("p/main/1", ["grep", "-q", "task"], CommandStreams(stdin=True))
    await machine.runtime.signal("p/main/1", signal.SIGTERM, 500)
    assert (await machine.runtime.exec_sync("p/main/1", ["true"], 100)).code == 0
    os.write(command.streams[0], b"task\n")
    for fd in command.streams:
        os.close(fd)
    assert (await machine.exit()).code == 143


# "again" is what Node.js does without a handler of the program.
@pytest.mark.parametrize(("way", "code"), [("waits", 7), ("once", 7), ("again", 7), ("crashes", 139)])
async def test_pid_1_that_takes_its_stop_signal_has_its_grace(machine, root, way, code):
    await stopped(machine, root, ["signals", way])
    await machine.until_said("p", "stopping")
    assert (await machine.runtime.exec_sync("p/main/1", ["true"], 100)).code == 0
    await machine.runtime.close_stdin("p/main/1")
    assert (await machine.exit()).code == code


async def test_the_server_of_a_shell_that_is_pid_1_has_its_grace(machine, root):
    await stopped(machine, root, ["sh", "-c", "(echo up; read line; echo answered); sleep 1000; echo"])
    assert (await machine.runtime.exec_sync("p/main/1", ["true"], 100)).code == 0
    await machine.runtime.close_stdin("p/main/1")
    assert (await machine.exit()).code == 143
    assert machine.said("p") == "up\nanswered"


async def test_a_signal_from_inside_reaches_a_handler_and_no_other_ends_pid_1(machine, root):
    script = "trap 'echo reloaded' HUP; echo up; while :; do sleep 1000 & wait; done"
    await machine.start("p", ["sh", "-c", script], root=root, security=USUAL)
    await machine.until_said("p", "up")
    await machine.runtime.exec_sync("p/main/1", ["sh", "-c", "kill -TERM 1; kill -KILL 1; kill -HUP 1"], 100)
    await machine.until_said("p", "reloaded")
    await machine.runtime.kill("p/main/1")
    assert (await machine.exit()).code == 137


@pytest.mark.parametrize("upgraded", [False, True])
async def test_a_program_that_has_changed_its_user_ends_with_the_spawner(
    tmp_path, root, monkeypatch, upgraded
):
    runtime = await LocalRuntime.open(tmp_path, "namespaces")
    await runtime.recover()
    machine = Machine(runtime, tmp_path)
    await machine.pod("p")
    pid = await machine.start("p", ["su", "app", "-c", "exec sleep 1000"], root=root, security=USUAL)
    await until(lambda: comm(pid) == "sleep")
    spawner = runtime.spawner_pid
    if upgraded:
        await runtime.close(stop=False)
        newer_version(monkeypatch, tmp_path / "newer")
        machine.runtime = await LocalRuntime.open(tmp_path, "namespaces")
        assert (await machine.runtime.exec_sync("p/main/1", ["true"], 100)).code == 0
    os.kill(spawner, signal.SIGKILL)
    try:
        await until(lambda: not machine.processes())
    finally:
        await machine.close()
        clear_leftovers(tmp_path)
    await until(lambda: not exists(pid))


async def test_the_terminal_is_the_containers_own_and_belongs_to_its_user(machine, root):
    app = replace(USUAL, user=1000)
    script = "tty; stat -Lc %u /dev/stderr /dev/console; echo opened >/dev/stderr"
    said = await output(machine, root, script, "first", security=app, tty=True)
    assert said == ["/dev/pts/0", "1000", "1000", "opened"]
    await machine.start("p", ["cat"], root=root, security=app, tty=True, stdin=True)
    keyboard = await machine.runtime.attach("p/main/1")
    os.write(keyboard, b"typed\n")
    os.close(keyboard)
    await machine.until_said("p", "typed")
    visit = await machine.runtime.exec("p/main/1", ["sh", "-c", ": >/dev/stderr"], CommandStreams(tty=True))
    assert await visit.ended == 0
    os.close(visit.streams[0])


async def test_a_terminal_that_all_have_closed_is_logged_when_it_is_opened_again(machine, root):
    await machine.start("p", ["sh", "-c", "exec sleep 1d <&- >&- 2>&-"], root=root, security=USUAL, tty=True)
    # The second command writes more than the terminal holds.
    for script in ("while [ -e /proc/1/fd/2 ]; do sleep .01; done", "seq 30000 >/dev/console"):
        visit = await machine.runtime.exec("p/main/1", ["sh", "-c", script], CommandStreams())
        assert await asyncio.wait_for(visit.ended, DEADLINE_SECONDS) == 0
        for stream in visit.streams:
            os.close(stream)
    await machine.until_said("p", "30000")


async def test_users_and_groups_are_those_of_the_image(machine, root):
    for user, expected in [
        ("0", "0 0 10"),
        ("app", "1000 1001 10"),
        ("twin", "1000 1002 2000"),
        ("5", "5 0"),
    ]:
        said = await output(machine, root, "id -u; id -G", user, security=replace(USUAL, image_user=user))
        assert said == expected.split()


@pytest.mark.parametrize("new_privileges", [True, False])
async def test_a_file_capability_arrives_if_the_container_may_have_it(machine, root, new_privileges):
    mask = capability_mask(["NET_BIND_SERVICE"])
    security = replace(USUAL, user=1000, capabilities=mask, new_privileges=new_privileges)
    script = "grep CapEff /proc/self/status"
    assert await output(machine, root, script, "plain", security=security) == ["CapEff:", "0" * 16]
    await machine.start("p", ["/opt/busybox", *script.split()], root=root, security=security)
    await machine.exit()
    assert machine.said("p").split() == ["CapEff:", f"{mask:016x}"]
