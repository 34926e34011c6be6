"""A REST API, and the servers that the store calls in place of the network."""

import pytest

from tests.unit.api.rest.asking import Rest
from tests.webhook_servers import Servers


@pytest.fixture
def rest(objects):
    return Rest(objects)


@pytest.fixture
def servers(objects, rest):
    objects.remote.transport = made = Servers()
    return made
