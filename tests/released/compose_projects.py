"""Two Compose projects that a release deploys, and that keep their data and connections under today's code."""

import re
from pathlib import Path

from tests.released.site import ROOT, Site
from tests.released.stored import objects
from tests.waiting import until

# `db` has each kind of data. `web` holds one connection to it open, and sends the lines of a pipe through it.
WIKI = """
services:
  db:
    image: box:1
    init: true
    restart: always
    command: sh -c 'httpd -p 80 -h /data; nc -ll -p 81 -e tee -a /data/received'
    environment: {EDITION: "${EDITION:-first}"}
    volumes: [./data:/data, pages:/data/named, /data/anonymous]
    networks: [default, common]
  web:
    image: box:1
    init: true
    restart: always
    command: sh -c 'mkfifo /tmp/pipe; until wget -qO- db/file; do sleep 0.1; done; nc db 81 <>/tmp/pipe'
    depends_on: [db]
volumes: {pages: }
networks: {common: {name: common}}
"""
PROXY = """
services:
  proxy: {image: "box:1", init: true, restart: always, command: sleep 1d, networks: [common]}
networks: {common: {external: true}}
"""
FILES = ("file", "named/file", "anonymous/file")


class ComposeProjects:
    def __init__(self, site: Site, master: str) -> None:
        self._site = site
        self._master = master
        self._containers: object = None

    async def _compose(self, project: str, *words: str, code: Path = ROOT) -> str:
        file = f"{project}/compose.yaml"
        return await self._site.until_done("-s", self._master, "compose", "-f", file, *words, code=code)

    async def _shell(self, project: str, service: str, script: str, code: Path = ROOT) -> str:
        return await self._compose(project, "exec", "-T", service, "sh", "-c", script, code=code)

    async def _running_containers(self) -> object:
        listed = await self._site.printed("get", "pods", "-A", "-o", "yaml", "-s", self._master)
        return {
            key: [(each["containerID"], each["restartCount"]) for each in pod["status"]["containerStatuses"]]
            for key, pod in objects(listed).items()
            if key[1] in ("wiki", "proxy")
        }

    async def deploy(self, old: Path) -> None:
        for name, text in (("wiki", WIKI), ("proxy", PROXY)):
            (self._site.directory / name).mkdir()
            (self._site.directory / name / "compose.yaml").write_text(text)
            await self._compose(name, "up", "-d", code=old)
        await self._shell("wiki", "db", "cd /data; echo kept | tee " + " ".join(FILES), old)
        await self._send("released", old)
        self._containers = await self._running_containers()

    async def _send(self, word: str, code: Path = ROOT) -> None:
        """Waits until a word has passed through the open connection of `web`."""
        await self._shell("wiki", "web", f"echo {word} >/tmp/pipe", code)
        received = self._site.directory / "wiki/data/received"
        await until(received.read_text, lambda text: word in text, retry_on=FileNotFoundError)

    async def _check_data_and_names(self, files: tuple[str, ...] = FILES) -> None:
        urls = " ".join(f"http://db/{name}" for name in files)
        for project, service in (("wiki", "web"), ("proxy", "proxy")):
            assert await self._shell(project, service, f"timeout 5 wget -qO- {urls}") == "kept\n" * len(files)

    async def _until_status_names(self, projects: str) -> None:
        ending = re.compile(rf"internal networks: {projects}(?![,\w])")
        await until(lambda: self._site.run("status", "-s", self._master), lambda said: ending.search(said[1]))

    async def check(self) -> None:
        """Runs after the upgrade."""
        await self._check_data_and_names()
        await self._until_status_names("proxy, wiki")
        records = "get", "configmap", "orchestra-host-folders", "-n", "wiki", "-o", "yaml", "-s", self._master
        await until(lambda: self._site.run(*records), lambda said: "file_count" in said[1])
        await self._compose("wiki", "up", "-d")
        await self._send("unchanged")
        await self._until_status_names("proxy")
        assert await self._running_containers() == self._containers

        # The project `proxy` stays as the release has deployed it.
        (self._site.directory / "wiki/.env").write_text("EDITION=second")
        await self._compose("wiki", "up", "-d")
        assert await self._shell("wiki", "db", "echo $EDITION") == "second\n"
        await self._check_data_and_names()

        await self._compose("wiki", "down")
        await self._compose("wiki", "up", "-d")
        # As under Docker, an anonymous volume starts empty after `down`.
        await self._check_data_and_names(FILES[:2])
