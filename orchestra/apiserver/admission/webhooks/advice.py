"""Builds the explanation and the advice for a user when an admission or conversion webhook cannot be
called.
"""

import json
import shlex
from typing import TYPE_CHECKING, Final

from orchestra.apiserver.admission.webhooks.hooks import Hook
from orchestra.apiserver.extension_client import FailureCause

if TYPE_CHECKING:
    from orchestra.objects.kinds.families import WebhookClientConfig

# The merge patch that turns off the conversion webhook of a CustomResourceDefinition.
_NO_CONVERSION_PATCH: Final = '{"spec":{"conversion":{"strategy":"None","webhook":null}}}'


def describe_cause(client_config: "WebhookClientConfig", why: FailureCause) -> str:
    """Returns a clause that explains what is wrong with the webhook's server."""
    service = client_config.service
    server = (
        f"its Service {service.namespace}/{service.name}"
        if client_config.HasField("service")
        else "its server"
    )
    return {
        FailureCause.NO_SERVICE: f"{server} does not exist, or has no port {service.port}",
        FailureCause.NO_ENDPOINTS: f"{server} has no ready pod",
        FailureCause.ASLEEP: f"the pods of {server} are scaled to zero",
        FailureCause.NO_AGENT: f"the pods of {server} are on nodes that are not connected",
        FailureCause.REFUSED: f"{server} cannot be reached",
        FailureCause.CERTIFICATE: f"{server} has no valid certificate that verifies against the caBundle",
        FailureCause.TIMEOUT: f"{server} does not answer in time",
        FailureCause.BAD_ANSWER: f"{server} gives no valid answer",
    }[why]


def fix_advice(client_config: "WebhookClientConfig", why: FailureCause) -> str:
    """Returns the advice to fix a webhook, with a command that shows more about the fault if there is one."""
    if not client_config.HasField("service") or why is FailureCause.CERTIFICATE:
        return "fix the webhook"
    resource = "services" if why is FailureCause.NO_SERVICE else "pods"
    arguments = (
        "nodes"
        if why is FailureCause.NO_AGENT
        else f"{resource} -n {shlex.quote(client_config.service.namespace)}"
    )
    return f"fix the webhook (see `orchestra get {arguments}`)"


def bypass_advice(hook: Hook, why: FailureCause) -> str:
    """Returns a clause with the commands that let writes bypass a failing webhook."""
    configuration = f"{hook.kind.singular} {shlex.quote(hook.configuration)}"
    remove = f"`orchestra delete {configuration}`"
    already_ignores_failures = hook.fails_open
    # `failurePolicy: Ignore` is no fix for a timeout, because each write would still wait for the webhook.
    if why is FailureCause.TIMEOUT or already_ignores_failures:
        return f"remove its configuration with {remove}"
    patch = json.dumps({"webhooks": [{"name": hook.name, "failurePolicy": "Ignore"}]}, separators=(",", ":"))
    return (
        f"let writes pass unchecked with `orchestra patch {configuration} -p {shlex.quote(patch)}`, "
        f"or remove its configuration with {remove}"
    )


def remedy(hook: Hook, why: FailureCause) -> str:
    """Returns the whole advice for a failing admission webhook, beginning in lower case."""
    return f"{fix_advice(hook.spec.clientConfig, why)}, or {bypass_advice(hook, why)}"


def conversion_remedy(crd_name: str, client_config: "WebhookClientConfig", why: FailureCause) -> str:
    """Returns the advice for the failing conversion webhook of a CRD, beginning in lower case."""
    return (
        f"{fix_advice(client_config, why)}; if it is permanently gone, serve objects unconverted "
        f"with `orchestra patch crd {crd_name} --type merge -p '{_NO_CONVERSION_PATCH}'`"
    )
