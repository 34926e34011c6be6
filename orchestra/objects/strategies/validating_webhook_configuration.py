"""ValidatingWebhookConfiguration: servers that are asked whether a write is allowed."""

from orchestra.objects.defaults import default_number
from orchestra.objects.docs.admission import ADMISSION_DOCS
from orchestra.objects.kinds import UntypedObject
from orchestra.objects.printers.ages import age
from orchestra.objects.strategies.strategy import Strategy
from orchestra.objects.validation import webhooks
from orchestra.objects.validation.field_checks import each
from orchestra.objects.validation.violations import Findings


class WebhooksStrategy(Strategy[UntypedObject]):
    """The rules that validating and mutating webhooks share."""

    update_needs_version = True
    has_generation = True
    columns = ("NAME", "WEBHOOKS", "AGE")
    docs = ADMISSION_DOCS

    def set_defaults(self, obj: UntypedObject) -> None:
        for hook in obj.webhooks:
            webhooks.default_absent(hook, "failurePolicy", "Fail")
            default_number(hook, "timeoutSeconds", 10)
            webhooks.set_match_defaults(hook, hook.rules)
            webhooks.set_client_defaults(hook.clientConfig)

    def validate(self, found: Findings, obj: UntypedObject) -> None:
        seen = set[str]()
        for path, hook in each("webhooks", obj.webhooks):
            webhooks.validate_webhook(found, hook, path)
            if hook.name:
                found.unique(f"{path}.name", hook.name, seen)
        webhooks.validate_expressions(found, obj)

    def row(self, obj: UntypedObject, now_ns: int) -> list[str]:
        return [obj.metadata.name, str(len(obj.webhooks)), age(obj.metadata, now_ns)]


STRATEGY = WebhooksStrategy()
