"""Runs pods through Kubernetes' REST API, which costs far less than a kubectl for each step."""

import contextlib
import json
import ssl
from collections.abc import AsyncIterator

import aiohttp

from tests.waiting import DEADLINE_SECONDS, until

_OUTPUT, _ERRORS, _STATUS = 1, 2, 3
# A container that waits for one of these reasons will not start by itself.
_HOPELESS = ("CreateContainerConfigError", "CreateContainerError", "RunContainerError", "ErrImagePull")


class Pods:
    """The pods of one namespace."""

    def __init__(self, session: aiohttp.ClientSession, namespace: str) -> None:
        self._session, self._path = session, f"/api/v1/namespaces/{namespace}"

    async def call(self, method: str, path: str, body: object = None, **query: str) -> str:
        """Returns the answer to a request that must succeed. A path without a slash in front is in the namespace."""
        path = path if path.startswith("/") else f"{self._path}/{path}"
        kind = {"Content-Type": "application/merge-patch+json"} if method == "PATCH" else {}
        async with self._session.request(method, path, json=body, params=query, headers=kind) as answer:
            text = await answer.text(errors="replace")
            assert answer.ok, f"{method} {path}: {text}"
            return text

    async def create(self, name: str, spec: dict) -> None:
        pod = {"metadata": {"name": name}, "spec": {"restartPolicy": "Never", **spec}}
        await self.call("POST", "pods", {"apiVersion": "v1", "kind": "Pod", **pod})

    async def status(self, name: str) -> dict:
        return json.loads(await self.call("GET", f"pods/{name}"))["status"]

    async def started(self, name: str, statuses: str = "containerStatuses") -> dict:
        """Waits until each container of a pod has started or has failed to, and returns the pod's status."""

        def is_settled(status: dict) -> bool:
            states = [each["state"].get("waiting") for each in status.get(statuses, ())]
            settled = states and all(not each or each.get("reason") in _HOPELESS for each in states)
            return status["phase"] == "Failed" or bool(settled and status.get("podIP"))

        return await until(lambda: self.status(name), is_settled, what=f"the pod {name} to start")

    async def ended(self, name: str) -> int:
        """Waits until the first container of a pod has ended, and returns its exit code."""
        status = await until(
            lambda: self.status(name),
            lambda status: any("terminated" in each["state"] for each in status.get("containerStatuses", ())),
            what=f"the pod {name} to end",
        )
        return status["containerStatuses"][0]["state"]["terminated"]["exitCode"]

    async def stop(self, name: str) -> int:
        """Has a pod stopped as at its deletion, but keeps its status and its log. Returns the exit code."""
        await self.call("PATCH", f"pods/{name}", {"spec": {"activeDeadlineSeconds": 1}})
        return await self.ended(name)

    async def log(self, name: str, container: str = "main", *, having: str = "") -> str:
        """Returns a container's log once it has the text `having`. It fails early if the pod has ended without."""

        async def look() -> tuple[bool, str]:
            has_ended = (await self.status(name))["phase"] in ("Succeeded", "Failed")
            return has_ended, await self.call("GET", f"pods/{name}/log", container=container)

        what = f"{having!r} in the log of {name}/{container}"
        _, text = await until(look, lambda seen: seen[0] or having in seen[1], what=what)
        assert having in text, f"the pod has ended without {what}:\n{text}"
        return text

    async def execute(self, name: str, *command: str, container: str = "main", tty: bool = False) -> str:
        """Returns what a command has printed, followed by its failure if it has failed."""
        streams = ("stdin", "stdout", "tty") if tty else ("stdout", "stderr")
        query = [("container", container), *((each, "true") for each in streams)]
        query += [("command", word) for word in command]
        heard = {_OUTPUT: b"", _ERRORS: b"", _STATUS: b""}
        path, protocols = f"{self._path}/pods/{name}/exec", ["v4.channel.k8s.io"]
        async with self._session.ws_connect(path, params=query, protocols=protocols) as stream:
            while (message := await stream.receive(DEADLINE_SECONDS)).type is aiohttp.WSMsgType.BINARY:
                heard[message.data[0]] += message.data[1:]
        failure = json.loads(heard[_STATUS]).get("message", "")
        return (heard[_OUTPUT] + heard[_ERRORS]).decode(errors="replace") + failure


@contextlib.asynccontextmanager
async def new_namespace(name: str, url: str, tls: ssl.SSLContext, token: str) -> AsyncIterator[Pods]:
    """Makes a namespace, and yields its pods once it has what every pod needs."""
    headers, connector = {"Authorization": f"Bearer {token}"}, aiohttp.TCPConnector(ssl=tls)
    async with aiohttp.ClientSession(url, headers=headers, connector=connector) as session:
        pods = Pods(session, name)
        namespace = {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name}}
        await pods.call("POST", "/api/v1/namespaces", namespace)
        for path in ("serviceaccounts/default", "configmaps/kube-root-ca.crt"):
            await until(lambda path=path: pods.call("GET", path), retry_on=AssertionError)
        yield pods
