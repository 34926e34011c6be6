"""MutatingWebhookConfiguration: servers that are asked to change objects before they are stored."""

from orchestra.objects.strategies.validating_webhook_configuration import WebhooksStrategy
from orchestra.objects.validation.webhooks import default_if_unset
from orchestra.pb import admissionregistration


class MutatingWebhooksStrategy(WebhooksStrategy[admissionregistration.MutatingWebhookConfiguration]):
    """A mutating webhook also says whether it is called twice."""

    def set_defaults(self, obj: admissionregistration.MutatingWebhookConfiguration) -> None:
        super().set_defaults(obj)
        for hook in obj.webhooks:
            default_if_unset(hook, "reinvocationPolicy", "Never")


STRATEGY = MutatingWebhooksStrategy()
