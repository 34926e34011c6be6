"""The strategy for MutatingWebhookConfiguration."""

from orchestra.objects.defaults import set_if_absent
from orchestra.objects.strategies.validating_webhook_configuration import WebhooksStrategy
from orchestra.pb import admissionregistration


class MutatingWebhooksStrategy(WebhooksStrategy[admissionregistration.MutatingWebhookConfiguration]):
    """The rules that all admission webhooks share, plus the default for reinvocationPolicy."""

    def set_defaults(self, obj: admissionregistration.MutatingWebhookConfiguration) -> None:
        super().set_defaults(obj)
        for hook in obj.webhooks:
            set_if_absent(hook, "reinvocationPolicy", "Never")


STRATEGY = MutatingWebhooksStrategy()
