"""The configured admission webhooks, in the order in which they are called, with their rules parsed."""

from collections.abc import Sequence
from functools import lru_cache, partial
from typing import TYPE_CHECKING, Final

from orchestra.apiserver.admission.attributes import Attributes
from orchestra.apiserver.admission.configurations import ConfigurationSnapshot
from orchestra.apiserver.admission.matching import MatchRule, MatchSelectors
from orchestra.apiserver.authors import NODES_GROUP
from orchestra.objects.kinds import MUTATING_WEBHOOK_CONFIGURATION, VALIDATING_WEBHOOK_CONFIGURATION, Kind

if TYPE_CHECKING:
    from orchestra.objects.kinds.families import WebhookConfigurationLike, WebhookLike

# The size of the cache from (operation, resource, subresource) to the webhooks that have a rule for it.
_RULE_CACHE_SIZE: Final = 512
# The (resource, subresource) pairs that a node must write for a pod to start and to become ready.
_POD_STARTUP_WRITES: Final = (("pods", "status"), ("serviceaccounts", "token"))

# The kind and the name of a configuration, and the name of one of its webhooks.
HookKey = tuple[Kind, str, str]


class Hook:
    """One webhook of a configuration.

    `index` is its position among the webhooks of all configurations of its kind. It appears in the keys of
    audit annotations, such as `mutation.webhook.admission.k8s.io/round_0_index_2`.
    """

    def __init__(self, kind: Kind, configuration: str, spec: "WebhookLike", index: int) -> None:
        self.kind = kind
        self.configuration = configuration
        self.spec = spec
        self.index = index
        self.name: str = spec.name
        # Identifies the webhook across updates of its configuration.
        self.key: HookKey = kind, configuration, self.name
        self.is_mutating = kind is MUTATING_WEBHOOK_CONFIGURATION
        self.fails_open: bool = spec.failurePolicy == "Ignore"
        self.is_equivalent: bool = spec.matchPolicy == "Equivalent"
        self.rules = [MatchRule(each) for each in spec.rules]
        self.selectors = MatchSelectors(spec)


class WebhookIndex:
    """All webhooks of a snapshot of the configurations.

    Get it with `snapshot.memoized(WebhookIndex)`, which builds it only once for each snapshot.
    """

    def __init__(self, snapshot: ConfigurationSnapshot) -> None:
        # The mutating webhooks, and then the validating ones.
        self.all: list[Hook] = []
        kind: Kind[WebhookConfigurationLike]
        for kind in (MUTATING_WEBHOOK_CONFIGURATION, VALIDATING_WEBHOOK_CONFIGURATION):
            configurations: Sequence[WebhookConfigurationLike] = snapshot.objects_of(kind)
            named = [(each.metadata.name, spec) for each in configurations for spec in each.webhooks]
            self.all += (Hook(kind, name, spec, index) for index, (name, spec) in enumerate(named))
        # The namespaces of the Services that serve the webhooks, where their pods run.
        self._service_namespaces = {each.spec.clientConfig.service.namespace for each in self.all}
        self._candidates = lru_cache(_RULE_CACHE_SIZE)(partial(_with_rule_for, self.all))

    def candidates(self, attributes: Attributes) -> Sequence[Hook]:
        """Returns the webhooks with a rule for the request's operation and resource, in any API group."""
        return self._candidates(attributes.operation, attributes.resource.plural, attributes.subresource)

    def is_needed_by_webhook_pod(self, attributes: Attributes) -> bool:
        """Returns whether this is a node's write that a webhook's own pod may need to start or become ready.

        Unlike Kubernetes, Orchestra lets such a write pass if a webhook call fails, even with failurePolicy
        Fail. Otherwise the webhook could never recover from a restart.
        """
        return (
            (attributes.resource.plural, attributes.subresource) in _POD_STARTUP_WRITES
            and attributes.namespace in self._service_namespaces
            and NODES_GROUP in attributes.author.groups
        )


def _with_rule_for(hooks: Sequence[Hook], operation: str, resource: str, subresource: str) -> Sequence[Hook]:
    return [
        hook
        for hook in hooks
        if any(rule.matches_operation(operation, resource, subresource) for rule in hook.rules)
    ]
