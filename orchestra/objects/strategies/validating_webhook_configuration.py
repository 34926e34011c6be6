"""The strategy for ValidatingWebhookConfiguration."""

from collections.abc import Iterator, Sequence
from typing import TYPE_CHECKING, TypeVar

from orchestra.base.errors import Violation
from orchestra.objects.defaults import set_if_absent
from orchestra.objects.docs.admission import ADMISSION_DOCS
from orchestra.objects.printers.ages import age
from orchestra.objects.strategies.strategy import Strategy
from orchestra.objects.validation import webhooks
from orchestra.objects.validation.field_checks import with_paths
from orchestra.objects.validation.violations import FieldErrors

if TYPE_CHECKING:
    from orchestra.objects.kinds.families import WebhookConfigurationLike, WebhookLike
    from orchestra.pb import admissionregistration


_ConfigurationT = TypeVar("_ConfigurationT", bound="WebhookConfigurationLike")


class WebhooksStrategy(Strategy[_ConfigurationT]):
    """The rules that validating and mutating webhooks share."""

    update_requires_resource_version = True
    has_generation = True
    columns = ("NAME", "WEBHOOKS", "AGE")
    docs = ADMISSION_DOCS

    def set_defaults(self, obj: _ConfigurationT) -> None:
        for hook in obj.webhooks:
            set_if_absent(hook, "failurePolicy", "Fail")
            set_if_absent(hook, "timeoutSeconds", 10)
            webhooks.set_match_defaults(hook, hook.rules)
            webhooks.set_client_defaults(hook.clientConfig)

    def validate(self, errors: FieldErrors, obj: _ConfigurationT) -> None:
        seen = set[str]()
        hooks: Sequence[WebhookLike] = obj.webhooks
        for path, hook in with_paths("webhooks", hooks):
            webhooks.validate_webhook(errors, hook, path)
            if hook.name:
                errors.unique(f"{path}.name", hook.name, seen)
        webhooks.validate_expressions(errors, obj)

    def validate_create(self, errors: FieldErrors, obj: _ConfigurationT) -> None:
        webhooks.validate_name(errors, obj.metadata.name)

    def warnings(self, obj: _ConfigurationT) -> Iterator[Violation]:
        hooks: Sequence[WebhookLike] = obj.webhooks
        for path, hook in with_paths("webhooks", hooks):
            yield from webhooks.rule_warnings(hook, path)

    def table_row(self, obj: _ConfigurationT, now_ns: int) -> list[str]:
        return [obj.metadata.name, str(len(obj.webhooks)), age(obj.metadata, now_ns)]


STRATEGY: "WebhooksStrategy[admissionregistration.ValidatingWebhookConfiguration]" = WebhooksStrategy()
