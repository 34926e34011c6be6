"""Admission webhooks that answer in memory, in the place of the network, and their configurations."""

import asyncio
import base64
import inspect
import json

from orchestra.apiserver.extension_client import ExtensionResponse, FailureCause, RemoteError
from orchestra.objects.codec import from_manifest

EVERYTHING = {"operations": ["*"], "apiGroups": ["*"], "apiVersions": ["*"], "resources": ["*/*"]}


def rule(resources, operations="*", **more):
    return EVERYTHING | {"resources": resources.split(), "operations": operations.split()} | more


def hook(name, *rules, **more):
    """The webhook NAME.example.com, which `Servers.handlers[NAME]` answers."""
    return {
        "name": f"{name}.example.com",
        "clientConfig": {"service": {"namespace": "default", "name": "hooks", "path": f"/{name}"}},
        "rules": [*rules] or [rule("configmaps")],
        "sideEffects": "None",
        "admissionReviewVersions": ["v1"],
    } | more


def configuration(sort, *hooks, name="checks"):
    """`sort` is Mutating or Validating."""
    kind = {"apiVersion": "admissionregistration.k8s.io/v1", "kind": f"{sort}WebhookConfiguration"}
    made, problems = from_manifest(kind | {"metadata": {"name": name}, "webhooks": [*hooks]})
    assert not problems
    return made


def patch(*operations):
    """A response that allows a request, with a JSON patch."""
    return {"patchType": "JSONPatch", "patch": base64.b64encode(json.dumps(operations).encode()).decode()}


def add(path, value):
    return {"op": "add", "path": path, "value": value}


def deny(request):
    return {"allowed": False, "status": {"message": "no"}}


async def hang(request):
    await asyncio.Event().wait()


def dead(request):
    raise RemoteError(FailureCause.NO_ENDPOINTS, 'no endpoints available for service "hooks"')


class Servers:
    """A Transport. A handler gets the AdmissionRequest, and returns fields of the response or a whole Answer."""

    def __init__(self, **handlers):
        self.handlers = handlers
        # The name of the webhook and the request, for each call.
        self.calls = []

    def seen(self, name):
        return [request for called, request in self.calls if called == name]

    async def send(self, server, method, target, headers, body, *, seconds, limit):
        name, review = target[1:].partition("?")[0], json.loads(body or '{"request": {}}')
        self.calls.append((name, request := review["request"]))
        try:
            async with asyncio.timeout(seconds):
                response = self.handlers.get(name, lambda request: {})(request)
                response = await response if inspect.isawaitable(response) else response
        except TimeoutError:
            raise RemoteError(FailureCause.TIMEOUT, "context deadline exceeded") from None
        if isinstance(response, ExtensionResponse):
            return response
        response = {"uid": request.get("uid"), "allowed": True} | response
        return ExtensionResponse(200, json.dumps(review | {"request": None, "response": response}).encode())
