"""What has differed between versions of HAProxy, with the bundled one and the newest that Debian has.

The other files run the machine's HAProxy.
"""

import os
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from scripts.installer.programs import TOOLS
from tests.integration.features.ingress.haproxy import (
    test_changes,
    test_request_syntax,
    test_tls,
    test_traefik,
)
from tests.integration.features.ingress.haproxy.rig import Rig, new_rig
from tests.needs import needs

VERSIONS = ("haproxy-bundled", "haproxy-newest")

pytestmark = needs(*VERSIONS)


@pytest.fixture(params=VERSIONS)
async def rig(request, tmp_path: Path, monkeypatch) -> AsyncIterator[Rig]:
    monkeypatch.setenv("PATH", str(TOOLS / request.param / "bin"), prepend=os.pathsep)
    async with new_rig(tmp_path) as made:
        yield made


test_http2 = test_request_syntax.test_the_relaxed_parser_accepts_each_version_of_http
test_syntax = test_request_syntax.test_no_request_that_a_strict_haproxy_rejects_reaches_a_backend_malformed
test_server_names = test_tls.test_a_backend_is_verified_and_gets_the_proxys_certificate
test_subrequests = test_traefik.test_retries_requests_in_flight_and_authentication_over_https
test_reloads = test_changes.test_no_request_fails_over_changes
