"""Tests the credentials of a DNS zone on request, so that `orchestra certificate dns add` reports a mistake.

The request and the result are values of an annotation of the zone's Secret (`dns_zones.TEST_ANNOTATION`). The
test runs on the leader, because a provider or a DNS server may accept requests only from that machine's
address.
"""

import asyncio
from typing import Final

from orchestra.apiserver import ObjectStore
from orchestra.base.errors import ApiError, Conflict, NotFound
from orchestra.base.log import get_logger
from orchestra.features.ingress.control.certificates.acme_client import AcmeError
from orchestra.features.ingress.control.certificates.dns01.solver import DnsSolver
from orchestra.features.ingress.model.dns01 import dns_zones
from orchestra.features.ingress.model.dns01.dns_zones import (
    TEST_ANNOTATION,
    TEST_FAILED,
    TEST_PASSED,
    TEST_REQUESTED,
)
from orchestra.features.ingress.model.https import DNS_ZONE_SECRET_TYPE
from orchestra.informers import latest
from orchestra.objects.copying import copy_of
from orchestra.pb import core
from orchestra.security.auth.default_roles import SYSTEM_NAMESPACE

log = get_logger("certificates")

# The pause before a test is repeated because the cluster's store has refused a write.
_RETRY_SECONDS: Final = 60


class ZoneTester:
    """Runs the requested tests, one at a time."""

    def __init__(self, objects: ObjectStore, solver: DnsSolver) -> None:
        self._objects = objects
        self._solver = solver
        # The Secrets that wait for a test, by name.
        self._requests: dict[str, core.Secret] = {}
        self._has_requests = asyncio.Event()

    def secret_changed(self, old: core.Secret | None, new: core.Secret | None) -> None:
        secret = latest(old, new)
        metadata = secret.metadata
        if metadata.namespace != SYSTEM_NAMESPACE or secret.type != DNS_ZONE_SECRET_TYPE:
            return
        if new is not None and metadata.annotations.get(TEST_ANNOTATION) == TEST_REQUESTED:
            self._requests[metadata.name] = new
            self._has_requests.set()
        else:
            self._requests.pop(metadata.name, None)

    async def run(self) -> None:
        """Runs until it is cancelled."""
        while True:
            while not self._requests:
                self._has_requests.clear()
                await self._has_requests.wait()
            name, secret = next(iter(self._requests.items()))
            try:
                await self._test(secret)
            except (Conflict, NotFound):
                log.debug("a DNS zone has changed during its test", secret=name)
            except ApiError as error:
                log.warning("cannot record the test of a DNS zone", secret=name, why=error)
                await asyncio.sleep(_RETRY_SECONDS)
                # Move it to the end of the queue.
                if name in self._requests:
                    self._requests[name] = self._requests.pop(name)
                continue
            # A newer version of the Secret needs a test of its own.
            if self._requests.get(name) is secret:
                del self._requests[name]

    async def _test(self, secret: core.Secret) -> None:
        """Tests a zone, and stores the result unless the Secret has changed meanwhile. Raises: ApiError."""
        result = TEST_PASSED
        try:
            await self._solver.test(dns_zones.read_zone(secret.metadata.name, secret.data))
        except AcmeError as error:
            result = f"{TEST_FAILED}{error}"
        updated = copy_of(secret)
        updated.metadata.annotations[TEST_ANNOTATION] = result
        await self._objects.update(updated)
