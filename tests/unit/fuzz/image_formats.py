"""Fuzz targets for what a node reads when it pulls."""

import asyncio
import gzip
import json
import os
import tarfile
import tempfile
from contextlib import suppress
from pathlib import Path
from unittest import mock

from orchestra.images.archives import read_archive
from orchestra.images.distribution.endpoints import Login
from orchestra.images.distribution.errors import RegistryError, error_text_of
from orchestra.images.distribution.logins import logins_in
from orchestra.images.distribution.proxies import proxy_for
from orchestra.images.distribution.registries import load_registries
from orchestra.images.distribution.retries import retry_after_seconds
from orchestra.images.distribution.tokens import bearer_challenge, token_in, token_requests
from orchestra.images.oci.errors import FormatError
from orchestra.images.oci.manifests import Index, parse_manifest
from orchestra.images.oci.platforms import platform_of
from orchestra.images.oci.references import parse_reference
from orchestra.images.trees import BuildError
from orchestra.images.workspace import BuildWorkspace
from orchestra_agent.images.contract import ImageFailure
from orchestra_agent.images.puller.limits import LayerRejected
from orchestra_agent.images.puller.plans import check_manifest, make_pull_plan
from tests.unit.agents.images.archives import (
    archive,
    directory,
    entry,
    hard_link,
    patched,
    sparse,
    symlink,
    unpacked,
)
from tests.unit.features.registry.sources import docker_archive

_DIGEST = "sha256:" + "a" * 64
_BLOB = {"digest": _DIGEST, "size": 1, "platform": {"os": "linux", "architecture": "arm", "variant": "7"}}
_MANIFEST = json.dumps({"schemaVersion": 2, "config": _BLOB, "layers": [_BLOB]}).encode()
DOCUMENTS = [
    _MANIFEST,
    json.dumps({"schemaVersion": 2, "manifests": [_BLOB], "annotations": {"a": "b"}}).encode(),
    json.dumps({"rootfs": {"diff_ids": [_DIGEST]}, "config": {"Cmd": ["a"], "Volumes": {"/a": {}}}}).encode(),
    b'{"auths":{"https://*.test/v1/":{"auth":"dTpw"}},"errors":[{"message":"a"}]}',
    b"r.test:5/a_b/c:1",
    b'Bearer realm="https://r.test/token?a=b",service="a\\"b",scope=c',
    b"Thu, 01 Jan 1970 00:01:40 +0100",
    b"*.a.test:80,192.0.2.0/24,[::1]:80,socks5://u:p@h:1",
]
REGISTRIES = [
    b'mirrors: {"*": {endpoint: ["http://[::1]:5/v2"], rewrite: {"^(a{1,2})": "b/${1}"}}}',
    b"configs: {r.test: {auth: {auth: dTpw}, tls: {insecure_skip_verify: true}}}",
]
_ENTRIES = (
    directory("a"),
    entry("a/b", b"1", uid=1 << 22, mtime=1.5),
    hard_link("c", "a/b"),
    symlink("d", "e" * 101),
)
LAYERS = [archive(*_ENTRIES), archive(*_ENTRIES, entry(".wh.f"), format=tarfile.GNU_FORMAT)]
LAYERS.append(gzip.compress(LAYERS[0], mtime=0))
LAYERS += [archive(sparse("a", 9000, {1: b"b", 5000: b"c"}, form)) for form in ("0.0", "0.1", "1.0")]
LAYERS.append(
    patched(entry("a", b"b"), {156: b"S", 257: b"ustar  \0", 386: b"%011o\0" * 2 % (5, 1), 483: b"7"})
)
LAYERS.append(
    archive(directory("a"), symlink("b", "/a/../a"), entry("b/c"), entry("b/../b/.wh.d"), entry("a"))
)
ARCHIVES = [docker_archive()[:4096], archive(entry("index.json", DOCUMENTS[1])), *LAYERS]


def image_documents(data):
    platform = platform_of("armv7l")
    assert error_text_of(data).isprintable()
    with suppress(FormatError):
        reference = parse_reference(data.decode(errors="replace"))
        assert parse_reference(str(reference)) == reference
    with suppress(FormatError):
        found = parse_manifest(data)
        found.choose(platform) if isinstance(found, Index) else check_manifest(found)
    with suppress(FormatError):
        make_pull_plan("a", parse_manifest(_MANIFEST), data, platform)
    with suppress(FormatError):
        logins_in(data, "r.test", "a")
    with suppress(FormatError):
        token_in(data)
    text = data.decode(errors="surrogateescape")
    retry_after_seconds({"Retry-After": text}, 0)
    with suppress(ValueError):
        token_requests(bearer_challenge([text]) or {"realm": ""}, "a", Login(text, text))
    with mock.patch("os.environ", {"HTTP_PROXY": "p", "HTTPS_PROXY": text, "NO_PROXY": text}):
        assert {proxy_for("http", each, 80) for each in ("a.test", "192.0.2.1")} <= {None, "http://p"}
        with suppress(RegistryError):
            proxy_for("https", "b.test", 443)


def registries_files(data):
    with tempfile.NamedTemporaryFile(dir="/dev/shm", buffering=0) as file, suppress(FormatError):
        file.write(data)
        list(load_registries(Path(file.name)).places(parse_reference("r.test/a")))


def _repaired(data):
    """With right checksums, so that changed headers count."""
    repaired = bytearray(data)
    for at in range(0, len(data) - 511, 512):
        if data[at + 257 : at + 262] == b"ustar":
            repaired[at + 148 : at + 156] = b"%06o\0 " % tarfile.calc_chksums(data[at : at + 512])[0]
    return bytes(repaired)


def image_layers(data):
    with tempfile.TemporaryDirectory(dir="/dev/shm") as folder:
        with suppress(LayerRejected, ImageFailure):
            unpacked(Path(folder, "l"), _repaired(data))
        assert os.listdir(folder) == ["l"]
        assert set(os.listdir(f"{folder}/l")) <= {"fs", "facts.json"}


def image_archives(data):
    with (
        tempfile.TemporaryDirectory(dir="/dev/shm") as name,
        suppress(BuildError),
        asyncio.Runner(loop_factory=asyncio.new_event_loop) as runner,
    ):
        folder = Path(name)
        (folder / "a").write_bytes(_repaired(data))
        assert runner.run(read_archive(folder / "a", BuildWorkspace(folder, folder, print)))
