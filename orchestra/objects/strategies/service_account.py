"""ServiceAccount: the user that a pod's programs are to the API."""

from orchestra.objects.strategies.strategy import Strategy
from orchestra.pb import core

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

    def row(self, obj: core.ServiceAccount, now_ns: int) -> list[str]:
        return [*super().row(obj, now_ns), str(len(obj.secrets))]


STRATEGY = ServiceAccountStrategy()
