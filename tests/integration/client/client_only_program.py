"""Uses each part of the client that loads further modules or libraries. It runs with only orchestra-client."""

import asyncio
import importlib.util

from orchestra.base.errors import Invalid
from orchestra.client import Client, SyncClient, proxy_request
from orchestra.objects.kinds import POD
from orchestra.pb import core

DEFINITION = {
    "apiVersion": "apiextensions.k8s.io/v1",
    "kind": "CustomResourceDefinition",
    "metadata": {"name": "notes.example.com"},
    "spec": {
        "group": "example.com",
        "scope": "Namespaced",
        "names": {"plural": "notes", "kind": "Note"},
        "versions": [
            {
                "name": "v1",
                "served": True,
                "storage": True,
                "schema": {"openAPIV3Schema": {"type": "object", "properties": {"text": {"type": "string"}}}},
            }
        ],
    },
}
METADATA = {"name": "first", "namespace": "default"}
NOTE = {"apiVersion": "example.com/v1", "kind": "Note", "metadata": METADATA, "text": "hello"}
JOB = {"template": {"spec": {"restartPolicy": "Never", "containers": [{"name": "c", "command": ["true"]}]}}}
# The product validates the next two with libraries that the client lacks.
CRON_JOB = {
    "apiVersion": "batch/v1",
    "kind": "CronJob",
    "metadata": METADATA,
    "spec": {"schedule": "@daily", "suspend": True, "jobTemplate": {"spec": JOB}},
}
SECRET = core.Secret(metadata=METADATA, type="kubernetes.io/tls", data={"tls.crt": b"a", "tls.key": b"b"})


async def main() -> None:
    async with Client(deadline_seconds=120) as client:
        for manifest in (DEFINITION, NOTE, CRON_JOB, SECRET):
            await client.apply(manifest)
            await client.server_apply(manifest)
        assert (await client.get("notes.example.com", "default", "first"))["text"] == "hello"
        for served in await client.kinds():
            if served.number:
                await client.list(served.kind)
        try:
            await client.create(core.ConfigMap(metadata={"name": "No", "namespace": "default"}))
        except Invalid as error:
            print(error.violations[0].path)
        async with client.watch(POD, "default", fields="metadata.name=web") as events:
            print((await anext(events)).type)
        async with client.exec("default", "web", ["echo", "inside"]) as command:
            print((await command.communicate()).stdout.decode().strip())
        async with client.logs("default", "web") as log:
            print((await anext(log)).decode().splitlines()[0])
        print((await proxy_request(client, "pods", "default", "web", "/")).status)
        await client.summary()
        print((await client.whoami()).name)


assert importlib.util.find_spec("orchestra.cli") is None
asyncio.run(main())
with SyncClient(deadline_seconds=120) as blocking:
    print(blocking.get("notes.example.com", "default", "first")["text"])
