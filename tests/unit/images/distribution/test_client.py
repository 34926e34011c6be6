"""How the registry client resolves a version to a manifest."""

from unittest.mock import AsyncMock, Mock

import pytest

from orchestra.images.distribution.client import FetchedManifest, RegistryClient
from orchestra.images.oci.errors import FormatError
from orchestra.images.oci.manifests import Manifest
from orchestra.images.oci.platforms import platform_of


async def test_four_nested_indexes_are_followed() -> None:
    manifest = Mock(spec=Manifest)

    async def resolve(indexes: int) -> tuple[str, Manifest]:
        replies = [FetchedManifest("digest", b"", each) for each in [*[Mock()] * indexes, manifest]]
        client = Mock(manifest=AsyncMock(side_effect=replies))
        return await RegistryClient.resolve(client, "web", "1", platform_of("x86_64"))

    assert await resolve(4) == ("digest", manifest)
    with pytest.raises(FormatError, match="nested too deeply"):
        await resolve(5)
