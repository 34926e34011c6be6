"""Plays each table against the real ingress-nginx, and writes what it observes to `recorded/`.

It needs a folder that the developer supplies, so no test run collects this file. `scenarios/README.md` has the
command.
"""

import os
from pathlib import Path

import pytest

from scripts.installer.programs import NGINX_HEADERS_MORE
from tests.integration.features.ingress.peers.backends import running_backends
from tests.integration.features.ingress.peers.peers import running_nginx, wait_until_serving
from tests.integration.features.ingress.peers.recordings import read_recording, write_recording
from tests.integration.features.ingress.peers.tables import TABLES, Table, manifests_of
from tests.needs import needs, needs_root

pytestmark = [needs_root, needs("nginx", NGINX_HEADERS_MORE)]
_VARIABLE = "ORCHESTRA_TEST_INGRESS_NGINX"
_RELEASE = "1.11.0"
_CONTENTS = {
    "controller": f"the program of ingress-nginx {_RELEASE}, /nginx-ingress-controller in its image",
    "etc": "the folder rootfs/etc of its repository, from the same release",
    "debian": "Debian's libnginx-mod-http-lua, libnginx-mod-http-ndk, libnginx-mod-http-set-misc, lua-cjson, "
    "lua-resty-core and lua-resty-lrucache, unpacked with the packages that they need",
}


@pytest.fixture
def supplied() -> Path:
    folder = os.environ.get(_VARIABLE)
    if not (folder and all(Path(folder, name).exists() for name in _CONTENTS)):
        contents = "".join(f"\n  {name}: {what}" for name, what in _CONTENTS.items())
        pytest.fail(f"{_VARIABLE} must name a folder with:{contents}", pytrace=False)
    return Path(folder).resolve()


@pytest.mark.parametrize("name", TABLES)
async def test_record(name: str, supplied: Path, tmp_path: Path) -> None:
    table = Table(name)
    log = tmp_path / "log"
    async with running_nginx(supplied, tmp_path, manifests_of(table.objects()), table.settings) as process:
        # ingress-nginx comes before the backends, because it starts only if port 80 is free on every address.
        await wait_until_serving("nginx", process, log, None)
        async with running_backends() as journal:
            await wait_until_serving("nginx", process, log, table.probe)
            observations = await table.play("nginx", journal)
    write_recording(name, _RELEASE, observations)
    assert read_recording(name) == observations
