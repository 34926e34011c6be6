"""Words the explanation and the advice for a user when an admission or conversion webhook cannot be called.

The error of a blocked write and `orchestra doctor` both use these texts. The module does no I/O.
"""

import json
import shlex
from typing import TYPE_CHECKING, Final

from orchestra.store.objects.admission.webhooks.hooks import Hook
from orchestra.store.objects.extension_client import Why

if TYPE_CHECKING:
    from orchestra.objects.kinds.families import WebhookClientConfig

# The merge patch that turns off the conversion webhook of a CustomResourceDefinition.
_UNCONVERTED: Final = '{"spec":{"conversion":{"strategy":"None","webhook":null}}}'


def cause(client: "WebhookClientConfig", why: Why) -> str:
    """Returns a clause that explains what is wrong with the webhook's server."""
    service = client.service
    server = f"its Service {service.namespace}/{service.name}" if client.HasField("service") else "its server"
    return {
        Why.NO_SERVICE: f"{server} does not exist, or has no port {service.port}",
        Why.NO_ENDPOINTS: f"{server} has no ready pod",
        Why.ASLEEP: f"the pods of {server} are scaled to zero",
        Why.NO_AGENT: f"the pods of {server} are on nodes that are not connected",
        Why.REFUSED: f"{server} cannot be reached",
        Why.CERTIFICATE: f"{server} has no valid certificate that verifies against the caBundle",
        Why.TIMEOUT: f"{server} does not answer in time",
        Why.BAD_ANSWER: f"{server} gives no valid answer",
    }[why]


def mend(client: "WebhookClientConfig", why: Why) -> str:
    """Returns the advice to fix a webhook, with a command that shows more about the fault if there is one."""
    if not client.HasField("service") or why is Why.CERTIFICATE:
        return "fix the webhook"
    resource = "services" if why is Why.NO_SERVICE else "pods"
    arguments = "nodes" if why is Why.NO_AGENT else f"{resource} -n {shlex.quote(client.service.namespace)}"
    return f"fix the webhook (see `orchestra get {arguments}`)"


def way_out(hook: Hook, why: Why) -> str:
    """Returns a clause with the commands that let writes bypass a failing webhook."""
    named = f"{hook.kind.singular} {shlex.quote(hook.configuration)}"
    remove = f"`orchestra delete {named}`"
    # With `failurePolicy: Ignore`, a webhook that times out would still delay each write.
    if why is Why.TIMEOUT or hook.fails_open:
        return f"remove its configuration with {remove}"
    patch = json.dumps({"webhooks": [{"name": hook.name, "failurePolicy": "Ignore"}]}, separators=(",", ":"))
    return (
        f"let writes pass unchecked with `orchestra patch {named} -p {shlex.quote(patch)}`, "
        f"or remove its configuration with {remove}"
    )


def remedy(hook: Hook, why: Why) -> str:
    """Returns the whole advice for a failing admission webhook, beginning in lower case."""
    return f"{mend(hook.spec.clientConfig, why)}, or {way_out(hook, why)}"


def conversion_remedy(definition: str, client: "WebhookClientConfig", why: Why) -> str:
    """Returns the advice for the failing conversion webhook of the named CRD, beginning in lower case."""
    return (
        f"{mend(client, why)}; if it is permanently gone, serve objects unconverted "
        f"with `orchestra patch crd {definition} --type merge -p '{_UNCONVERTED}'`"
    )
