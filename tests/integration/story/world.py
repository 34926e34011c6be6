"""The machines of the story, as their owner finds them before installing Orchestra."""

import asyncio
import shlex
import socket
import sys
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from itertools import compress
from pathlib import Path
from shutil import which

from scripts.harness.network import CENTRE
from scripts.installer.programs import TOOLS
from scripts.site_network.layout import Lan, PublicMachine
from tests.integration.features.compose.images import publish
from tests.integration.fleet.laptop import ROOT, Terminal
from tests.integration.fleet.site_machines import LAPTOP, SiteMachines
from tests.integration.story import internet
from tests.integration.story.internet import Internet, internet_of

# The first cluster with its spare pi6, and the machines that replace it. `desk` is a computer that belongs to neither.
SITES = (
    PublicMachine("vm"),
    PublicMachine("vm2"),
    Lan("home", ["pi1", "pi2", "pi3", "pi6", "new1", "new2", "new3", "desk", LAPTOP]),
)
IMAGES = ("example/notes", "postgres:17.5", "example/whoami")
_DOCKER = TOOLS / "docker-files/usr"


class World:
    def __init__(self, machines: SiteMachines, services: Internet) -> None:
        self.machines = machines
        self.network = machines.network
        self.internet = services

    async def attempt(self, machine: str, line: str) -> tuple[int, str]:
        """Types a line as the user pi, and returns its exit code and its output."""
        script = f"cd; export PATH=/usr/local/bin:/usr/bin:/bin; {line}"
        terminal = Terminal(self.machines, machine)
        return await asyncio.to_thread(terminal.attempt, f"runuser -u pi -- sh -c {shlex.quote(script)}")

    async def type(self, machine: str, line: str, code: int = 0) -> str:
        """Returns the output of a line, after checking its exit code."""
        found, said = await self.attempt(machine, line)
        sys.stdout.write(f"{machine}$ {line}\n{said}")
        assert found == code, said
        return said

    async def curl(self, place: str, address: str, *words: str) -> str:
        """Runs curl on the internet (CENTRE) or at home (LAPTOP), where all web sites have `address`."""
        resolved = (f"{internet.PROVIDER}:8443:{internet.ADDRESS}", f"*:80:{address}", f"*:443:{address}")
        process = await asyncio.create_subprocess_exec(
            *("nsenter", f"--net={self.network.namespace(place)}", "curl", "-sS", "--max-time", "30"),
            *("--noproxy", "*", "--cacert", self.internet.authorities, *words),
            *(word for each in resolved for word in ("--resolve", each)),
            stdout=asyncio.subprocess.PIPE,
            stderr=asyncio.subprocess.STDOUT,
        )
        return (await process.communicate())[0].decode()

    async def open_ports(self, name: str, *others: int) -> set[int]:
        """Returns which of a machine's listening TCP ports and of `others` the internet can connect to."""
        listening = (line.split()[3] for line in self.machines.run(name, "ss -Hltn").splitlines())
        ports = {*(int(each.rpartition(":")[2]) for each in listening), *others}

        def is_open(port: int) -> bool:
            with self.network.entered(CENTRE), socket.socket() as probe:
                probe.settimeout(3)
                return probe.connect_ex((self.network.public_address(name), port)) == 0

        answers = await asyncio.gather(*(asyncio.to_thread(is_open, port) for port in ports))
        return set(compress(ports, answers))

    def prepare(self, name: str) -> None:
        """Gives a machine the internet's names and authorities, helm, and the owner's SSH key."""
        config = self.machines.ssh_config
        # The checkout and the tools may be below directories that only root may enter.
        parents = {
            *ROOT.parents,
            *Path(sys.prefix).parents,
            *Path(sys.base_prefix).parents,
            TOOLS,
            *TOOLS.parents,
        }
        self.machines.run(
            name,
            f"""set -e
            chmod o+x {shlex.join(map(str, parents))}
            echo {internet.ADDRESS} {" ".join(internet.NAMES)} >>/etc/hosts
            cat {self.internet.authorities} >>/etc/ssl/certs/ca-certificates.crt
            ln -sf {which("helm")} /usr/local/bin
            install -d -o pi -m 700 /home/pi/.ssh /home/pi/.cache
            install -o pi -m 600 {config.parent}/key /home/pi/.ssh/id_ed25519
            for host in {" ".join(self.machines.names)}; do
                echo $host $(cat {config.parent}/$host/upper/etc/ssh/ssh_host_ed25519_key | ssh-keygen -yf /dev/stdin)
            done >/etc/ssh/ssh_known_hosts
            """,
        )

    def start_docker(self, name: str) -> None:
        self.machines.run(
            name,
            f"""set -e
            ln -sf {_DOCKER}/bin/* {_DOCKER}/sbin/* {which("docker-compose")} /usr/local/bin
            setsid -f dockerd --group pi >/var/log/docker.log 2>&1 </dev/null
            for _ in $(seq 600); do docker version >/dev/null 2>&1 && exit; sleep 0.2; done
            cat /var/log/docker.log; exit 1
            """,
        )


@asynccontextmanager
async def world_in(folder: Path) -> AsyncIterator[World]:
    with SiteMachines(folder, SITES) as machines:
        async with internet_of(machines.network, folder / "internet") as services:
            with machines.network.entered(CENTRE):
                for image in IMAGES:
                    publish(services.docker_hub, image)
            world = World(machines, services)
            for name in machines.names:
                world.prepare(name)
            yield world
