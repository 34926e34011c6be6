"""The ServiceAccount of a pod, and the tokens that the pod asks for."""

from collections.abc import Iterator
from typing import Final

from orchestra.pb import core

# Every namespace has this account, for pods that name none.
DEFAULT: Final = "default"
TOKEN_SECONDS: Final = 3600
TOKEN_SECONDS_MIN: Final = 600
# The type of a Secret that holds an account's token, and the annotations that name the account.
TOKEN_TYPE: Final = "kubernetes.io/service-account-token"
ACCOUNT_NAME: Final = "kubernetes.io/service-account.name"
ACCOUNT_UID: Final = "kubernetes.io/service-account.uid"


def account_of(pod: core.Pod) -> str:
    """Its name."""
    return pod.spec.serviceAccountName or DEFAULT


def wants_token(spec: core.PodSpec, account: core.ServiceAccount | None) -> bool:
    """Whether a new pod gets the token's volume. The pod decides that, or else its account.

    If an account other than the default one is still to be made, the agent asks it later.
    """
    for each in (spec, account):
        if each is not None and each.HasField("automountServiceAccountToken"):
            return each.automountServiceAccountToken
    return account is not None or spec.serviceAccountName == DEFAULT


def projected_tokens(pod: core.Pod) -> Iterator[core.ServiceAccountTokenProjection]:
    """The tokens in its projected volumes."""
    for volume in pod.spec.volumes:
        for part in volume.volumeSource.projected.sources:
            if part.HasField("serviceAccountToken"):
                yield part.serviceAccountToken
