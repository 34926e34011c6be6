"""The API strategy for MutatingWebhookConfiguration: its rules for writes, and how it is printed.

A MutatingWebhookConfiguration lists admission webhooks that may change objects before they are stored. The
base class in `strategy.py` documents each attribute and method of a strategy. The API server imports this
module and uses its variable `STRATEGY`.
"""

from orchestra.objects.strategies.validating_webhook_configuration import WebhooksStrategy
from orchestra.objects.validation.webhooks import default_if_unset
from orchestra.pb import admissionregistration


class MutatingWebhooksStrategy(WebhooksStrategy[admissionregistration.MutatingWebhookConfiguration]):
    """The rules that all admission webhooks share, plus the default for reinvocationPolicy."""

    def set_defaults(self, obj: admissionregistration.MutatingWebhookConfiguration) -> None:
        super().set_defaults(obj)
        for hook in obj.webhooks:
            default_if_unset(hook, "reinvocationPolicy", "Never")


STRATEGY = MutatingWebhooksStrategy()
