"""What the tests of webhooks write and install."""

from orchestra.apiserver import WriteOptions
from orchestra.pb import core
from tests.unit.store import samples
from tests.webhook_servers import configuration, hook

USER = WriteOptions("me", kubernetes_wording=True, subresource_writes_metadata=True)


def config_map(name="a", namespace="default", **labels):
    return core.ConfigMap(metadata=samples.metadata(name, labels, namespace), data={"k": "v"})


async def install(objects, servers, sort, handler, *rules, **more):
    servers.handlers["h"] = handler
    await objects.create(configuration(sort, hook("h", *rules, **more)))
