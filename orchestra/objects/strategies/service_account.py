"""The strategy for ServiceAccount."""

from collections.abc import Iterator

from orchestra.base.errors import Violation
from orchestra.objects.strategies.strategy import Strategy
from orchestra.pb import core

_ENFORCE_MOUNTABLE = "kubernetes.io/enforce-mountable-secrets"
DOCS = {
    "ServiceAccount": {
        "": "The API identity of the pods that name it in spec.serviceAccountName. RoleBindings grant it "
        "permissions.",
        "automountServiceAccountToken": "Whether its pods get a token, unless a pod sets this field itself.",
        "imagePullSecrets": "Secrets for image registries. New pods get them if they list none themselves.",
        "secrets": "Secrets that its pods may use. The list is stored, but not enforced.",
    },
}


class ServiceAccountStrategy(Strategy[core.ServiceAccount]):
    wide_columns = ("SECRETS",)
    docs = DOCS

    def warnings(self, obj: core.ServiceAccount) -> Iterator[Violation]:
        if _ENFORCE_MOUNTABLE in obj.metadata.annotations:
            message = "deprecated in v1.32+; prefer separate namespaces to isolate access to mounted secrets"
            yield Violation(f"metadata.annotations[{_ENFORCE_MOUNTABLE}]", message)

    def update_warnings(self, new: core.ServiceAccount, old: core.ServiceAccount) -> Iterator[Violation]:
        if _ENFORCE_MOUNTABLE not in old.metadata.annotations:
            yield from self.warnings(new)

    def table_row(self, obj: core.ServiceAccount, now_ns: int) -> list[str]:
        return [*super().table_row(obj, now_ns), str(len(obj.secrets))]


STRATEGY = ServiceAccountStrategy()
