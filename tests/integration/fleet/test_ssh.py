"""Scripts over a real ssh, sshd and sudo."""

import asyncio
import hashlib
import io
import os

import pytest

from orchestra.hosts.fleet.inventory.hosts import InventoryHost
from orchestra.hosts.fleet.operation import FleetOperation
from orchestra.hosts.fleet.progress import FleetProgress
from orchestra.hosts.fleet.ssh.process import OUTPUT_BYTES_MAX
from orchestra.hosts.fleet.ssh.shell import TIMED_OUT, CommandFailed, ScriptResult, SshPool, Unreachable
from tests.integration.fleet.laptop import Laptop
from tests.integration.fleet.machine_files import make_key
from tests.integration.fleet.machines import Machines
from tests.integration.netns_cluster import until
from tests.needs import needs_pod_network

pytestmark = needs_pod_network

PI1, PI2 = InventoryHost("pi1"), InventoryHost("pi2")
AWKWARD = "a 'b' \"c\" $d `e` !f \\n\\c %s\nä1 "
BOOT_ID = "cat /proc/sys/kernel/random/boot_id"


@pytest.fixture
def machines(tmp_path):
    with Machines(tmp_path, 2) as made:
        yield made


@pytest.fixture
async def ssh(machines):
    async with SshPool(str(machines.ssh_config)) as made:
        yield made


@pytest.mark.parametrize("login_shell", ["bash", "tcsh"])
async def test_a_login_changes_nothing_for_a_script(machines, ssh, login_shell):
    machines.run(
        "pi1",
        f"""sed -i '/^pi:/s/bash/{login_shell}/' /etc/passwd; cd /home/pi
        echo 'printf hello; sh -c "printf noise >&2"; umask 077' | tee .bashrc >.cshrc
        echo PATH=/none >>.bashrc; echo setenv PATH /none >>.cshrc""",
    )
    script = 'id -un; umask; command -v reboot; printf "%s|" "$@"; cat >&2; exit 255'
    for root, user in ((True, "root"), (False, "pi")):
        result = await ssh.shell(PI1).run(script, AWKWARD, "", stdin=b"in", root=root, check=False)
        assert result == ScriptResult(255, f"{user}\n0022\n/usr/sbin/reboot\n{AWKWARD}||", "in")


@pytest.mark.parametrize(("timeout", "limit"), [(900, "901"), (1, "121")])
async def test_a_longer_timeout_of_the_command_applies_to_every_script(timeout, limit):
    async with SshPool() as pool:
        hosts = [InventoryHost("a", is_local=True)]
        (remote,) = FleetOperation(hosts, pool, FleetProgress(io.StringIO()), timeout).remotes
        parent = await remote.shell.run("cat /proc/$PPID/cmdline")
    assert parent.out.split("\0")[:2] == ["timeout", limit]


async def test_scripts_share_a_connection_through_a_jump_host(machines, ssh):
    shell = ssh.shell(InventoryHost("pi2", ssh_options=("-J", "pi1")))
    results = await asyncio.gather(*(shell.run("echo $SSH_CONNECTION") for _ in range(9)))
    (connection,) = {each.out for each in results}
    assert connection.split()[::2] == [machines.address("pi1"), machines.address("pi2")]


async def test_large_input_large_output_failure_and_time(machines, ssh, tmp_path):
    shell, data = ssh.shell(PI1), os.urandom(6 << 20)
    (tmp_path / "data").write_bytes(data)
    assert hashlib.sha256(data).hexdigest() in (await shell.run("sha256sum", stdin=tmp_path / "data")).out
    with pytest.raises(CommandFailed, match=r"^no room$") as failure:
        await shell.run("seq 1000000; echo no room >&2; exit 3", stdin=data)
    out = failure.value.result.out
    assert len(out) <= OUTPUT_BYTES_MAX
    assert ("bytes left out" in out[:40], out[-8:]) == (True, "1000000\n")
    assert (await shell.run("sleep 900; true", stdin=data, seconds=0.5, check=False)).code == TIMED_OUT
    await asyncio.to_thread(until, lambda: not machines.traces("pi1"))


@pytest.mark.parametrize(
    ("second", "typed"),
    [
        ("s3cret $'", ["s3cret $'"]),
        ("s3cret2", ["s3cret $'", "s3cret2"]),
        ("s3cret $'", ["typo", "s3cret $'"]),
    ],
)
async def test_a_password_is_asked_again_only_where_it_is_refused(machines, second, typed):
    machines.require_password("pi1", "s3cret $'")
    machines.require_password("pi2", second)
    answers = list(typed)
    async with SshPool(str(machines.ssh_config), lambda _: answers.pop(0)) as ssh:
        runs = [ssh.shell(host).run("id -u; cat", stdin=b"in") for host in (PI1, PI2, PI1, PI2)]
        assert await asyncio.gather(*runs) == [ScriptResult(0, "0\nin", "")] * 4
        assert not answers
        assert "s3cret" not in (await ssh.shell(PI1).run("cat /proc/*/cmdline /var/log/*", check=False)).out
        machines.run("pi1", "echo 'pi ALL=(ALL) NOPASSWD: ALL' >/etc/sudoers.d/pi")
        assert (await ssh.shell(PI1).run("cat")).out == ""


async def test_fleet_run_gives_every_host_its_input(machines, tmp_path):
    laptop = Laptop(tmp_path, machines)
    data = os.urandom(40 << 20)
    (laptop.home / "data").write_bytes(b"sesame\n" + data)
    (laptop.home / "fleet.yaml").write_text("{user: pi, hosts: [pi1, pi2]}")
    machines.require_password("pi2", "sesame")
    run = "orchestra fleet run -f fleet.yaml --sudo --sudo-password-stdin"
    for line in (f"{run} -- sha256sum <data", f"cat data | {run} -- sha256sum"):
        assert (await laptop.type(line)).count(hashlib.sha256(data).hexdigest()) == 2
    # This input never ends, and only one host reads some of it.
    script = "'[ $(hostname) = pi1 ] || head -n 1'"
    never_ending = f"mkfifo pipe; exec 3<>pipe; printf 'sesame\\nfirst\\n' >&3; {run} -- {script} <&3"
    assert await laptop.type(never_ending) == "pi2  first\n"


async def test_what_keeps_a_user_from_root(machines, ssh):
    machines.require_password("pi1", "right")
    with pytest.raises(Unreachable, match="sudo on pi1 needs a password"):
        await ssh.shell(PI1).run("true")
    async with SshPool(str(machines.ssh_config), lambda _: "wrong") as other:
        with pytest.raises(Unreachable, match="refuses the password"):
            await other.shell(PI1).run("true")
    machines.run("pi1", "rm /etc/sudoers.d/pi")
    async with SshPool(str(machines.ssh_config), lambda _: "right") as other:
        with pytest.raises(Unreachable, match="allow that in sudoers"):
            await other.shell(PI1).run("true")
    machines.run("pi1", "rm /usr/bin/sudo")
    with pytest.raises(Unreachable, match="pi1 has no sudo"):
        await ssh.shell(PI1).run("true")
    assert (await ssh.shell(InventoryHost("pi1", "root")).run("id -u")).out == "0\n"


async def test_a_failed_login_names_the_remedy(ssh):
    for host, remedy in (
        (InventoryHost("pi1", "bob"), "`ssh-copy-id bob@pi1`"),
        (InventoryHost("pi1", port=23), "start its SSH server"),
        (InventoryHost("pi1", ssh_options=("-oTypo=1",)), "refuses its settings for pi1: .*typo"),
    ):
        with pytest.raises(Unreachable, match=remedy):
            await ssh.shell(host).run("true")


async def test_only_a_new_host_key_is_accepted_and_only_if_the_user_lets_it(machines, ssh, tmp_path):
    known = machines.ssh_config.with_name("known_hosts")
    known.write_text(f"{machines.address('pi1')} {make_key(tmp_path / 'former')}\n")
    with pytest.raises(Unreachable, match=f"has changed.*ssh-keygen -R '{machines.address('pi1')}'"):
        await ssh.shell(PI1).run("true")
    (tmp_path / "strict").write_text("StrictHostKeyChecking yes\n" + machines.ssh_config.read_text())
    async with SshPool(str(tmp_path / "strict")) as strict:
        with pytest.raises(Unreachable, match="is not known"):
            await strict.shell(PI2).run("true")
        await ssh.shell(PI2).run("true")
        await strict.shell(PI2).run("true")


async def test_a_dead_host_is_noticed_and_reached_again(machines, ssh):
    shell = ssh.shell(PI1)
    boots = {(await shell.run(BOOT_ID)).out}
    machines.power_off("pi1")
    machines.power_on("pi1")
    boots.add((await shell.run(BOOT_ID)).out)
    running = asyncio.create_task(shell.run("echo once >>/opt/ran; sleep 900"))
    await asyncio.to_thread(until, lambda: machines.run("pi1", "cat /opt/ran"))
    machines.power_off("pi1")
    with pytest.raises(Unreachable, match="was lost during a command"):
        await running
    with pytest.raises(Unreachable, match="pi1 does not answer"):
        await shell.run("true")
    machines.power_on("pi1")
    boots.add((await shell.run(BOOT_ID)).out)
    assert (len(boots), (await shell.run("cat /opt/ran")).out) == (3, "once\n")


async def test_a_cancelled_script_leaves_the_connection_and_the_end_closes_it(machines):
    async with SshPool(str(machines.ssh_config)) as ssh:
        running = asyncio.create_task(
            ssh.shell(PI1).run("echo $SSH_CONNECTION >/opt/ran; sleep 900", stdin=bytes(8 << 20))
        )
        await asyncio.to_thread(until, lambda: machines.run("pi1", "cat /opt/ran"))
        running.cancel()
        with pytest.raises(asyncio.CancelledError):
            await running
        await ssh.shell(PI1).run('grep -x "$SSH_CONNECTION" /opt/ran')
    await asyncio.to_thread(until, lambda: not machines.run("pi1", "ss -Htn state established"))
