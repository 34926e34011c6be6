"""The API strategy for ServiceAccount: its rules for writes, and how it is printed.

A ServiceAccount is the identity with which a pod's processes call the API. `strategy.py` documents each
attribute and hook of the base class, and finds this strategy through the variable `STRATEGY` below. A
`Violation` is a field path with a message, and serves for warnings as well as for errors.
"""

from collections.abc import Iterator

from orchestra.base.errors import Violation
from orchestra.objects.strategies.strategy import Strategy
from orchestra.pb import core

_ENFORCE_MOUNTABLE = "kubernetes.io/enforce-mountable-secrets"
# The descriptions for `explain` and OpenAPI: type name -> field name -> text. The field "" is the whole type.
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
    """The strategy for ServiceAccounts."""

    # The columns that `get -o wide` adds to NAME and AGE.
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
