"""ServiceAccount: the user that a pod's programs are to the API."""

from collections.abc import Iterator

from orchestra.base.errors import Violation
from orchestra.objects.strategies.strategy import Strategy
from orchestra.pb import core

_ENFORCE_MOUNTABLE = "kubernetes.io/enforce-mountable-secrets"
DOCS = {
    "ServiceAccount": {
        "": "The user of pods that name it in spec.serviceAccountName. RoleBindings give it rights.",
        "automountServiceAccountToken": "Whether its pods get a token, unless they decide that themselves.",
        "imagePullSecrets": "Secrets for image registries. Its new pods get them if they name none.",
        "secrets": "Secrets that its pods may use. Stored, and not enforced.",
    },
}


class ServiceAccountStrategy(Strategy[core.ServiceAccount]):
    """Its tokens are not stored: they name its uid, and end with it."""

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
