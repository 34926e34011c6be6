"""The configured webhooks, in the order in which they are called, and with their rules made ready."""

from collections.abc import Sequence
from functools import lru_cache, partial
from typing import TYPE_CHECKING, Final

from orchestra.objects.kinds import (
    MUTATING_WEBHOOK_CONFIGURATION,
    VALIDATING_WEBHOOK_CONFIGURATION,
    Kind,
)
from orchestra.store.objects.admission.attributes import Attributes
from orchestra.store.objects.admission.configurations import Configured
from orchestra.store.objects.admission.matching import Rule, Selectors
from orchestra.store.objects.authors import NODES

if TYPE_CHECKING:
    from orchestra.objects.kinds.families import WebhookConfigurationLike, WebhookLike

# For this many combinations of operation, resource and subresource, Hooks keeps which webhooks have a rule.
_CHOICES_KEPT: Final = 512
_FOR_PODS: Final = (("pods", "status"), ("serviceaccounts", "token"))

# The kind and the name of a configuration, and the name of one of its webhooks.
Key = tuple[Kind, str, str]


class Hook:
    """One webhook of a configuration. `index` counts the webhooks of all configurations of its kind."""

    def __init__(self, kind: Kind, configuration: str, spec: "WebhookLike", index: int) -> None:
        self.kind = kind
        self.configuration = configuration
        self.spec = spec
        self.index = index
        self.name: str = spec.name
        # It stays the same while the configuration changes.
        self.key: Key = kind, configuration, self.name
        self.is_mutating = kind is MUTATING_WEBHOOK_CONFIGURATION
        self.fails_open: bool = spec.failurePolicy == "Ignore"
        self.is_equivalent: bool = spec.matchPolicy == "Equivalent"
        self.rules = [Rule(each) for each in spec.rules]
        self.selectors = Selectors(spec)


class Hooks:
    """All webhooks of a `Configured`. Get it with `configured.derived(Hooks)`."""

    def __init__(self, configured: Configured) -> None:
        self.all: list[Hook] = []
        kind: Kind[WebhookConfigurationLike]
        for kind in (MUTATING_WEBHOOK_CONFIGURATION, VALIDATING_WEBHOOK_CONFIGURATION):
            configurations: Sequence[WebhookConfigurationLike] = configured.of(kind)
            named = [(each.metadata.name, spec) for each in configurations for spec in each.webhooks]
            self.all += (Hook(kind, name, spec, index) for index, (name, spec) in enumerate(named))
        self._homes = {each.spec.clientConfig.service.namespace for each in self.all}
        self._covering = lru_cache(_CHOICES_KEPT)(partial(_find, self.all))

    def covering(self, attributes: Attributes) -> Sequence[Hook]:
        """The webhooks that have a rule for the request's operation and resource, in whatever group."""
        return self._covering(attributes.operation, attributes.form.plural, attributes.subresource)

    def is_needed_by_one(self, attributes: Attributes) -> bool:
        """Whether a webhook's own pod may need this write of its node to start or to become ready.

        A failure must not block such a write, or the webhook could never come back after a restart.
        """
        return (
            (attributes.form.plural, attributes.subresource) in _FOR_PODS
            and attributes.namespace in self._homes
            and NODES in attributes.author.groups
        )


def _find(hooks: Sequence[Hook], operation: str, resource: str, subresource: str) -> Sequence[Hook]:
    return [
        hook for hook in hooks if any(rule.covers(operation, resource, subresource) for rule in hook.rules)
    ]
