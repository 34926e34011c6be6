"""The API strategy for ValidatingWebhookConfiguration: its rules for writes, and how it is printed.

A ValidatingWebhookConfiguration lists admission webhooks that decide whether a write is allowed. The base
class in `strategy.py` documents each attribute and method of a strategy.
"""

from collections.abc import Sequence
from typing import TYPE_CHECKING, TypeVar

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
    # The API server increments metadata.generation when the object changes, although it has no spec.
    has_generation = True
    columns = ("NAME", "WEBHOOKS", "AGE")
    # The descriptions of the fields, for `explain` and OpenAPI.
    docs = ADMISSION_DOCS

    def set_defaults(self, obj: _ConfigurationT) -> None:
        for hook in obj.webhooks:
            # `default_if_unset` is like `set_if_absent`, but for a string field.
            webhooks.default_if_unset(hook, "failurePolicy", "Fail")
            set_if_absent(hook, "timeoutSeconds", 10)
            # This defaults matchPolicy, namespaceSelector, objectSelector and the scope of each rule.
            webhooks.set_match_defaults(hook, hook.rules)
            # This defaults the port of `clientConfig.service`.
            webhooks.set_client_defaults(hook.clientConfig)

    def validate(self, errors: FieldErrors, obj: _ConfigurationT) -> None:
        seen = set[str]()
        hooks: Sequence[WebhookLike] = obj.webhooks
        # Each webhook comes with its path for error messages, such as `webhooks[0]`.
        for path, hook in with_paths("webhooks", hooks):
            webhooks.validate_webhook(errors, hook, path)
            if hook.name:
                # Reports a name that is in `seen` already, and adds the name to it.
                errors.unique(f"{path}.name", hook.name, seen)
        # Compiles the CEL expressions of the matchConditions.
        webhooks.validate_expressions(errors, obj)

    def table_row(self, obj: _ConfigurationT, now_ns: int) -> list[str]:
        return [obj.metadata.name, str(len(obj.webhooks)), age(obj.metadata, now_ns)]


STRATEGY: "WebhooksStrategy[admissionregistration.ValidatingWebhookConfiguration]" = WebhooksStrategy()
