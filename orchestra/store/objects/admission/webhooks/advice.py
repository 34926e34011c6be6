"""Says why a server that extends the API is not reached, and which command helps. Pure.

The error of a blocked write and `orchestra doctor` both use these words.
"""

import json
import shlex
from typing import TYPE_CHECKING, Final

from orchestra.store.objects.admission.webhooks.hooks import Hook
from orchestra.store.objects.extension_client import Why

if TYPE_CHECKING:
    from orchestra.objects.kinds.families import WebhookClientConfig

_UNCONVERTED: Final = '{"spec":{"conversion":{"strategy":"None","webhook":null}}}'


def cause(client: "WebhookClientConfig", why: Why) -> str:
    """What is wrong with the server of a WebhookClientConfig, as a clause."""
    service = client.service
    server = f"its Service {service.namespace}/{service.name}" if client.HasField("service") else "its server"
    return {
        Why.NO_SERVICE: f"{server} does not exist, or has no port {service.port}",
        Why.NO_ENDPOINTS: f"{server} has no ready pod",
        Why.ASLEEP: f"the pods of {server} sleep",
        Why.NO_AGENT: f"the pods of {server} are on nodes that are not connected",
        Why.REFUSED: f"{server} cannot be reached",
        Why.CERTIFICATE: f"{server} has no valid certificate that the caBundle vouches for",
        Why.TIMEOUT: f"{server} does not answer in time",
        Why.BAD_ANSWER: f"{server} gives no valid answer",
    }[why]


def mend(client: "WebhookClientConfig", why: Why) -> str:
    """The advice to mend a webhook, with the command that shows more of the fault if the cluster has one."""
    if not client.HasField("service") or why is Why.CERTIFICATE:
        return "mend the webhook"
    shown = "services" if why is Why.NO_SERVICE else "pods"
    what = "nodes" if why is Why.NO_AGENT else f"{shown} -n {shlex.quote(client.service.namespace)}"
    return f"mend the webhook (see `orchestra get {what}`)"


def way_out(hook: Hook, why: Why) -> str:
    """The commands that let writes pass a dead webhook, as a clause."""
    named = f"{hook.kind.singular} {shlex.quote(hook.configuration)}"
    remove = f"`orchestra delete {named}`"
    # A webhook that is ignored still delays each write by its time-out.
    if why is Why.TIMEOUT or hook.fails_open:
        return f"remove its configuration with {remove}"
    patch = json.dumps({"webhooks": [{"name": hook.name, "failurePolicy": "Ignore"}]}, separators=(",", ":"))
    return (
        f"let writes pass unchecked with `orchestra patch {named} -p {shlex.quote(patch)}`, "
        f"or remove its configuration with {remove}"
    )


def remedy(hook: Hook, why: Why) -> str:
    """What to do about a dead webhook, beginning in lower case."""
    return f"{mend(hook.spec.clientConfig, why)}, or {way_out(hook, why)}"


def conversion_remedy(definition: str, client: "WebhookClientConfig", why: Why) -> str:
    """What to do about the dead conversion webhook of a definition, beginning in lower case."""
    return (
        f"{mend(client, why)}; if it is gone for good, serve objects unconverted "
        f"with `orchestra patch crd {definition} --type merge -p '{_UNCONVERTED}'`"
    )
