"""The strategy for MutatingWebhookConfiguration."""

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
