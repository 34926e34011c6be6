"""References, manifests and the choice of a platform."""

import json

import pytest

from orchestra.images.oci import media_types
from orchestra.images.oci.errors import FormatError
from orchestra.images.oci.manifests import Descriptor, parse_manifest
from orchestra.images.oci.platforms import Platform, platform_of
from orchestra.images.oci.references import parse_reference

DIGEST = "sha256:" + "a" * 64
BLOB = {"digest": DIGEST, "size": 1}


@pytest.mark.parametrize(
    ("text", "host", "qualified"),
    [
        ("nginx", "", "docker.io/library/nginx:latest"),
        ("team/web:2", "", "docker.io/team/web:2"),
        ("localhost:5000", "", "docker.io/library/localhost:5000"),
        ("index.docker.io/nginx:1", "docker.io", "docker.io/library/nginx:1"),
        ("localhost/a__b", "localhost", "localhost/a__b:latest"),
        (f"[::1]:5/a/b:V1@{DIGEST}", "[::1]:5", f"[::1]:5/a/b:V1@{DIGEST}"),
        (f"r.test/a@{DIGEST}", "r.test", f"r.test/a@{DIGEST}"),
    ],
)
def test_references_are_normalized_as_by_docker(text, host, qualified):
    reference = parse_reference(text)
    assert (reference.host, str(reference.qualified())) == (host, qualified)


@pytest.mark.parametrize(
    "text",
    ["", "Web", "a:", "a:-1", "a/../b", "../b", "/a", "https://r.test/a", "a@sha256:1", "a\n", "a" * 256],
)
def test_invalid_references(text):
    with pytest.raises(FormatError, match="invalid image reference"):
        parse_reference(text)


def index(offered):
    platforms = (Platform(*f"linux/{each}".split("/")) for each in offered.split())
    manifests = [Descriptor(media_types.OCI_MANIFEST, DIGEST, 1, each).document() for each in platforms]
    return parse_manifest(json.dumps({"schemaVersion": 2, "manifests": manifests}).encode())


@pytest.mark.parametrize(
    ("machine", "offered", "chosen"),
    [
        ("x86_64", "386 amd64/v3 arm64 amd64", "amd64"),
        ("aarch64", "arm/v7 arm64/v8", "arm64/v8"),
        ("armv7l", "arm64 arm/v5 arm/v7 arm/v6", "arm/v7"),
        ("armv7l", "arm/v5 arm/v6 arm/v8", "arm/v6"),
        ("armv7l", "arm/v6 arm", "arm"),
        ("armv6l", "armhf armel", "armel"),
        ("aarch64", "arm/7 AArch64/V8", "AArch64/V8"),
        ("aarch64", "arm64/v9 arm/v6 arm/7", "arm/7"),
        ("armv6l", "arm arm/v7 arm/v5", "arm/v5"),
    ],
)
def test_the_best_platform_is_chosen(machine, offered, chosen):
    assert str(index(offered).choose(platform_of(machine)).platform) == f"linux/{chosen}"


def test_a_missing_platform_names_the_others():
    with pytest.raises(FormatError, match="not built for linux/arm/v7; it has: linux/amd64, linux/arm64"):
        index("arm64 amd64").choose(platform_of("armv7l"))


@pytest.mark.parametrize(
    ("change", "why"),
    [
        ({"schemaVersion": 1}, "push the image again"),
        ({"manifests": []}, "both an index and an image"),
        ({"mediaType": media_types.OCI_INDEX}, "mediaType"),
        ({"layers": [BLOB] * 1001}, "more than 1000"),
        ({"layers": [BLOB | {"size": -1}]}, "out of range"),
        ({"layers": [BLOB | {"digest": "sha256:../x"}]}, "not a digest"),
        ({"config": None}, "no config"),
        ({"padding": " " * (4 << 20)}, "larger than"),
    ],
)
def test_invalid_manifests(change, why):
    with pytest.raises(FormatError, match=why):
        parse_manifest(json.dumps({"schemaVersion": 2, "config": BLOB} | change).encode())
