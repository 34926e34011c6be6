"""A node reads an image's manifest and config as containerd does."""

import json

import pytest

from orchestra.images.oci import media_types
from orchestra.images.oci.digests import digest_of
from orchestra.images.oci.errors import FormatError
from orchestra.images.oci.manifests import Descriptor, Manifest
from orchestra.images.oci.platforms import platform_of
from orchestra_agent.images.contract import ImageConfig
from orchestra_agent.images.puller.plans import check_manifest, make_pull_plan

_DIGEST = digest_of(b"")


def planned(config, *types):
    blobs = [Descriptor(each, _DIGEST, 1) for each in (media_types.OCI_CONFIG, *types)]
    manifest = Manifest(media_types.OCI_MANIFEST, blobs[0], tuple(blobs[1:]))
    check_manifest(manifest)
    return make_pull_plan("a", manifest, config, platform_of("aarch64"))


@pytest.mark.parametrize(
    ("config", "expected"),
    [
        (b'{"config": null, "rootfs": {"diff_ids": null}}', {}),
        (b'{"config": {"Cmd": null, "Env": null, "Volumes": null, "Labels": null, "User": null}}', {}),
        (
            b'{"config": {"Cmd": ["a", null], "Volumes": {"/v": null}}}',
            {"cmd": ("a", ""), "volumes": ("/v",)},
        ),
        (
            b'{"OS": "Linux", "Config": {"cmd": ["a"], "WORKINGDIR": "/w"}}',
            {"cmd": ("a",), "working_dir": "/w"},
        ),
        (b'{"author": "Andr\xe9", "config": {"Env": ["A=\xe9\\ud800"]}}', {"env": ("A=\ufffd\ufffd",)}),
    ],
)
def test_a_config_is_read_as_by_go(config, expected):
    assert planned(config).config == ImageConfig(**expected)


@pytest.mark.parametrize(
    "kind",
    [
        *(f"application/vnd.oci.image.layer.v1.tar{end}" for end in ("", "+gzip", "+zstd")),
        "application/vnd.oci.image.layer.nondistributable.v1.tar+gzip",
        *(f"application/vnd.docker.image.rootfs.diff.tar{end}" for end in ("", ".gzip", ".zstd")),
        "application/vnd.docker.image.rootfs.foreign.diff.tar.gzip",
    ],
)
def test_what_is_no_layer_is_passed_over(kind):
    config = json.dumps({"rootfs": {"diff_ids": [_DIGEST]}}).encode()
    (layer,) = planned(config, "application/vnd.in-toto+json", kind).layers
    assert layer.blob.media_type == kind


@pytest.mark.parametrize(
    ("types", "why"),
    [
        ([f"{media_types.OCI_LAYER_GZIP}+encrypted"], "not supported"),
        (["text/plain"], "0 layers, but 1 diff ids: 'text/plain' is no type of a layer"),
        ([media_types.OCI_LAYER] * 501, "the limit is 500"),
    ],
)
def test_an_image_that_cannot_run_is_refused(types, why):
    with pytest.raises(FormatError, match=why):
        planned(json.dumps({"rootfs": {"diff_ids": [_DIGEST]}}).encode(), *types)
