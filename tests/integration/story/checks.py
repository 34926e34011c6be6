"""What the owner checks after each step: the data, what the internet reaches, and `orchestra status`."""

import asyncio
import html
import itertools
import re
from contextlib import suppress
from pathlib import Path
from urllib.parse import urljoin

import aiohttp

from scripts.harness.network import CENTRE
from tests.integration.features.sign_in.identity_provider import PASSWORD
from tests.integration.fleet.site_machines import LAPTOP
from tests.integration.story.world import World
from tests.waiting import until

NOTES_PORT = 8001
_SSH_PORT = 22
_WRITE_INTERVAL_SECONDS = 0.5


class Rows:
    """Writes numbered rows through the project `notes`, at the machine with the address `address`."""

    def __init__(self, address: str) -> None:
        self.address = address
        self.acknowledged: list[int] = []

    async def _get(self, query: str) -> str:
        url = f"http://{self.address}:{NOTES_PORT}/cgi-bin/notes?{query}"
        timeout = aiohttp.ClientTimeout(total=10)
        async with aiohttp.request("GET", url, timeout=timeout, raise_for_status=True) as response:
            return await response.text()

    async def write_forever(self) -> None:
        for number in itertools.count(1):
            with suppress(aiohttp.ClientError, TimeoutError):
                await self._get(str(number))
                self.acknowledged.append(number)
            await asyncio.sleep(_WRITE_INTERVAL_SECONDS)

    async def check(self) -> None:
        """Waits for a new row, and checks that none is missing."""
        count = len(self.acknowledged)
        await until(lambda: len(self.acknowledged) > count, what="a new row", seconds=300)
        expected = set(self.acknowledged)
        stored = await until(lambda: self._get(""), retry_on=(aiohttp.ClientError, TimeoutError))
        assert expected - set(map(int, stored.split())) == set()


async def check_exposure(world: World, terminal: str, vm: str) -> None:
    """Checks that `orchestra exposure` lists each port that the VM has open, and never the notes."""
    listed = await world.type(terminal, "orchestra exposure")
    public = [line for line in listed.splitlines() if "the internet" in line]
    assert [line for line in public if "notes" in line] == []
    if not vm:
        assert public == []
        return
    ports = {int(port) for line in public for port in re.findall(r"(\d+)(?:,|/TCP)", line)}
    assert await world.open_ports(vm, NOTES_PORT) - {_SSH_PORT} <= ports


async def visit_wiki(world: World, vm: str, cookies: Path, login: str) -> str:
    """Returns the page that a user on the internet gets, after signing in at the provider."""
    cookies.unlink(missing_ok=True)
    browser = ("-L", "-b", str(cookies), "-c", str(cookies), "-H", "Accept: text/html")
    address = world.network.public_address(vm)
    page = await world.curl(
        CENTRE, address, *browser, "-w", "\n%{url_effective}", "https://wiki.example.org/"
    )
    assert 'name="password"' in page, page
    action = re.search(r'<form[^>]* action="([^"]+)"', page)
    url = urljoin(page.rpartition("\n")[2], html.unescape(action[1]) if action else "")
    return await world.curl(CENTRE, address, *browser, "-d", f"login={login}&password={PASSWORD}", url)


async def check_sites(world: World, vm: str, home: str, cookies: Path) -> None:
    """Checks that the wiki admits only its group, and that the notes answer only at home."""

    async def until_page(login: str, wanted: str) -> str:
        return await until(
            lambda: visit_wiki(world, vm, cookies, login), lambda it: wanted in it, retry_on=AssertionError
        )

    await until_page("ann", "the wiki")
    assert "the wiki" not in await until_page("bob", "bob@example.com")
    notes = ("--insecure", "-w", " status %{http_code}", "https://notes.home.arpa/cgi-bin/notes")
    await until(lambda: world.curl(LAPTOP, home, *notes), lambda said: said.endswith(" status 200"))
    assert (await world.curl(CENTRE, world.network.public_address(vm), *notes)).endswith(" status 404")


async def status_with(world: World, terminal: str, code: int, *texts: str) -> str:
    """Waits until `orchestra status` has an exit code and these texts, and returns its output."""
    _, said = await until(
        lambda: world.attempt(terminal, "orchestra status"),
        lambda result: result[0] == code and all(text in result[1] for text in texts),
        seconds=300,
    )
    print(said)
    return said
