"""Types the commands of README.md on a test machine, and checks their effects.

test_readme.py and test_readme_with_pip.py use it. The commands are read from the page. Each must have an entry in
CHECKS, so a command that is added to the page or changed there fails the tests until it has been given a check.
"""

import re
import shlex
from collections.abc import Awaitable, Callable, Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path

import yaml

from tests.images import registry, usual_images
from tests.integration.fleet.laptop import ROOT, Terminal
from tests.integration.fleet.machines import Machines
from tests.waiting import until

README = (ROOT / "README.md").read_text()
UP = "./scripts/up -d -f examples/web.yaml"
DASHBOARD = "orchestra dashboard"
INSTALL = "sudo python3 orchestra install"
ADD_MACHINES = "orchestra fleet add pi@pi2 pi@pi3 --roles master,agent"
TEST = "./scripts/test"
# Debian gives an ordinary user no sbin directories.
_PATHS = {"root": "/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin", "pi": "/usr/local/bin:/usr/bin:/bin"}


def commands_of(page: str) -> list[str]:
    """Returns the lines of a page's indented blocks and shell blocks, without their comments."""
    indent = "    "
    lines = []
    for number, part in enumerate(page.split("```")):
        if number % 2 == 0:
            lines += [line for line in part.splitlines() if line.startswith(indent)]
        elif re.match(r"(sh|bash|shell)?\n", part):
            lines += part.splitlines()[1:]
    return [re.sub(r"\s+#.*", "", line).strip() for line in lines]


class Reader:
    """A person who follows the README on the machine pi1, as the user `root` or `pi`."""

    def __init__(self, machines: Machines, user: str) -> None:
        self.machines = machines
        self.user = user
        self.terminal = Terminal(machines, "pi1")
        # The directory in which the commands are typed. The test fills it.
        self.checkout = "/var/tmp/checkout"
        # Each command gets a new shell, which first repeats these commands. With ORCHESTRA_BUILDER=none, a failed
        # pull does not make Orchestra look for the image in Docker or podman.
        self._preamble = [f"export PATH={_PATHS[user]} ORCHESTRA_BUILDER=none", f"cd {self.checkout}"]

    def _as_user(self, line: str) -> str:
        script = " && ".join([*self._preamble, line])
        return f"runuser -u {self.user} -- sh -c {shlex.quote(script)}"

    def type(self, line: str, code: int = 0) -> str:
        """Returns a command's output, after checking its exit code."""
        said = self.terminal.root(self._as_user(line), code)
        if line.startswith("export "):
            self._preamble.append(line)
        return said

    async def until(self, line: str, wanted: str) -> None:
        """Repeats a command until its output contains a text."""
        await self.terminal.until(self._as_user(line), wanted)

    async def start(self, line: str) -> str:
        """Leaves a command running until `interrupt`. Returns its output once that has a whole line."""
        # A shell starts a background job with Ctrl-C ignored, unlike a command in a terminal.
        job = f"echo $$ >/var/tmp/running.pid; exec env --default-signal {line}"
        self.type(
            f": >/var/tmp/running.log; setsid -f sh -c {shlex.quote(job)} >/var/tmp/running.log 2>&1 </dev/null"
        )
        return await until(lambda: self.type("cat /var/tmp/running.log"), lambda said: "\n" in said)

    async def interrupt(self) -> None:
        """Presses Ctrl-C for the command of `start`, and waits until it has exited."""
        self.type("kill -INT $(cat /var/tmp/running.pid)")
        await self.until("kill -0 $(cat /var/tmp/running.pid)", "No such process")

    def give_ssh_key(self) -> None:
        """Lets the user log in to the other machines."""
        config = self.machines.ssh_config
        self.terminal.root(
            f"install -o {self.user} -m 600 {config.parent}/key {config.parent}/known_hosts /etc/ssh && "
            f"sed 's|{config.parent}|/etc/ssh|' {config} >/etc/ssh/ssh_config"
        )


@contextmanager
def stand_in_images(reader: Reader, folder: Path) -> Iterator[None]:
    """Serves the images of examples/compose.yaml, made of Debian's programs, as pi1's mirror of Docker Hub."""
    services = yaml.safe_load((ROOT / "examples/compose.yaml").read_text())["services"]
    images = usual_images()
    with registry(folder, host=reader.machines.own_address) as mirror:
        for service in services.values():
            name = f"library/{service['image']}"
            mirror.push(name, *images[name])
        reader.terminal.root(f"install -D -m 644 {mirror.mirrors} /etc/orchestra/registries.yaml")
        yield


async def _check_path(reader: Reader, _said: str) -> None:
    assert reader.type("command -v orchestra") == f"{reader.checkout}/.venv/bin/orchestra\n"


async def _check_up(reader: Reader, said: str) -> None:
    assert "3 nodes Ready" in said
    # For root, this also shows that the proxy works with a data directory below /root, whose mode is 700.
    (address,) = re.findall(r"web in a browser: +(\S+)", said)
    assert "version 1 from web-" in reader.type(f"curl -sS {address}")
    # PATH has no `orchestra` yet.
    (status,) = re.findall(r"to see how it is doing: (.*)", said)
    await _check_status(reader, reader.type(status))
    (down,) = re.findall(r"to stop it, .*: (.*)", said)
    assert down == f"{reader.checkout}/.venv/bin/orchestra down"


async def _check_status(_reader: Reader, said: str) -> None:
    assert re.search(r"deployment/web +3 of 3 ready", said)


async def _check_dashboard(reader: Reader, said: str) -> None:
    page = said.split()[0].partition("#")[0]
    assert "<title>" in reader.type(f"curl -fsS {page} | grep '<title>'")
    await reader.interrupt()


async def _check_down(reader: Reader, _said: str) -> None:
    reader.type("orchestra status", code=3)


async def _check_install(reader: Reader, _said: str) -> None:
    assert reader.type("orchestra get nodes -o name") == "node/pi1\n"
    # The test machines have cron in place of systemd.
    reader.type("grep @reboot /etc/cron.d/orchestra-master /etc/cron.d/orchestra-agent")
    assert reader.type(f"find . -mindepth 1 ! -user {reader.user}") == ""


async def _check_compose_project(reader: Reader, said: str) -> None:
    assert "warning" not in said
    assert ":8000" in said
    await reader.until("curl -sS http://localhost:8000/", "Visits: 1\n")
    # The count is in the volume, and so outlasts the pod.
    reader.type("orchestra delete pod -n counter -l orchestra.dev/compose-service=redis")
    await reader.until("curl -sS http://localhost:8000/", "Visits: 2\n")


async def _check_added_machines(reader: Reader, _said: str) -> None:
    await reader.until("curl -sS http://pi3:8000/", "Visits: ")
    reader.machines.power_off("pi2")
    await reader.until("orchestra label node pi3 --overwrite survivor=true", "node/pi3 labeled")


async def _check_tests(_reader: Reader, said: str) -> None:
    assert re.search(r"\b[1-9]\d* passed", said)


# For each command of the page, in its order: a function that gets the command's output and checks its effect.
CHECKS: dict[str, Callable[[Reader, str], Awaitable[None]]] = {
    UP: _check_up,
    'export PATH="$PWD/.venv/bin:$PATH"': _check_path,
    "orchestra status": _check_status,
    DASHBOARD: _check_dashboard,
    "orchestra down": _check_down,
    TEST: _check_tests,
    INSTALL: _check_install,
    "orchestra apply -f examples/compose.yaml --wait": _check_compose_project,
    ADD_MACHINES: _check_added_machines,
}


async def follow(reader: Reader, replacements: Mapping[str, str | None]) -> None:
    """Types and checks the page's commands. `replacements` has what to type instead, or None to skip one."""
    assert commands_of(README) == list(CHECKS)
    for command in commands_of(README):
        line = replacements.get(command, command)
        if line is not None:
            said = await reader.start(line) if command == DASHBOARD else reader.type(line)
            await CHECKS[command](reader, said)
