"""The token controller: fills Secrets of the type `kubernetes.io/service-account-token`.

Each such Secret names a ServiceAccount in the annotation `kubernetes.io/service-account.name`. The controller
adds a token, the cluster's CA certificates and the namespace to the Secret's data, and puts the
ServiceAccount's uid in the annotation ACCOUNT_UID. The token is valid as long as both objects exist. A Secret
stays unchanged if it holds a token that Orchestra has not issued, or if its ServiceAccount does not exist
yet.
"""

from typing import Final

from orchestra.aio.workqueue import WorkQueue
from orchestra.base import service_account_files
from orchestra.control.controllers.auth.certificates import Authority
from orchestra.control.controllers.framework.contract import DONE, ControllerContext, ReconcileResult
from orchestra.control.controllers.framework.writes import OwnWrites, unless_gone
from orchestra.informers import latest
from orchestra.objects.copying import copy_of
from orchestra.objects.kinds import SECRET, SERVICE_ACCOUNT
from orchestra.objects.pods.service_accounts import ACCOUNT_NAME, ACCOUNT_UID, TOKEN_TYPE
from orchestra.pb import core
from orchestra.security.pki.service_account_tokens import unverified_secret_binding

# The index of token Secrets by `NAMESPACE/NAME` of their ServiceAccount.
_BY_ACCOUNT: Final = "token-account"

# The namespace and the name of a Secret.
Key = tuple[str, str]


def _accounts_of(secret: core.Secret) -> list[str]:
    metadata = secret.metadata
    return (
        [f"{metadata.namespace}/{metadata.annotations.get(ACCOUNT_NAME)}"]
        if secret.type == TOKEN_TYPE
        else []
    )


class TokenSecretsReconciler:
    """Fills, renews and deletes token Secrets."""

    def __init__(self, context: ControllerContext, authority: Authority) -> None:
        self.queue: WorkQueue[Key] = WorkQueue(rng=context.rng)
        self._authority = authority
        self._writes: OwnWrites[Key] = OwnWrites(context.objects)
        self._secrets = context.informers.of(SECRET)
        self._accounts = context.informers.of(SERVICE_ACCOUNT)
        self.informers = (self._secrets, self._accounts)
        self._secrets.add_index(_BY_ACCOUNT, _accounts_of)
        self._secrets.subscribe(self._secret_changed)
        self._accounts.subscribe(self._account_changed)
        authority.notify(self._authority_changed)

    def all_keys(self) -> list[Key]:
        found = (each.metadata for each in self._secrets.list() if each.type == TOKEN_TYPE)
        return [(each.namespace, each.name) for each in found]

    def _authority_changed(self) -> None:
        for key in self.all_keys():
            self.queue.add(key)

    def _secret_changed(self, old: core.Secret | None, new: core.Secret | None) -> None:
        secret = latest(old, new)
        if secret.type == TOKEN_TYPE:
            self.queue.add((secret.metadata.namespace, secret.metadata.name))

    def _account_changed(self, old: core.ServiceAccount | None, new: core.ServiceAccount | None) -> None:
        metadata = latest(old, new).metadata
        for secret in self._secrets.by_index(_BY_ACCOUNT, f"{metadata.namespace}/{metadata.name}"):
            self.queue.add((metadata.namespace, secret.metadata.name))

    async def reconcile(self, key: Key) -> ReconcileResult:
        """Fills a Secret, renews it when the CA is rotated, and deletes it when its account is deleted."""
        await self._writes.wait_until_cached(key, self._secrets)
        secret = self._secrets.get(*key)
        # This is empty until the cluster's CA has been created.
        ca_pem = self._authority.certificates()
        if secret is None or secret.type != TOKEN_TYPE or not ca_pem:
            return DONE
        metadata = secret.metadata
        annotations = secret.metadata.annotations
        token = secret.data.get(service_account_files.TOKEN, b"")
        key_id_and_uid = unverified_secret_binding(token)
        if token and key_id_and_uid is None:
            return DONE
        # Let the cache of ServiceAccounts catch up with the Secret, or an existing one could look deleted.
        await self._accounts.wait_revision(int(metadata.resourceVersion))
        account = self._accounts.get(key[0], annotations.get(ACCOUNT_NAME, ""))
        is_issued_for_secret = key_id_and_uid is not None and key_id_and_uid[1] == metadata.uid
        if is_issued_for_secret and (account is None or account.metadata.uid != annotations.get(ACCOUNT_UID)):
            await unless_gone(self._writes.delete(key, secret, unchanged=True))
        elif account is not None and not secret.immutable:
            filled = await self._filled(secret, account, ca_pem)
            if filled != secret:
                await unless_gone(self._writes.update(key, filled))
        return DONE

    async def _filled(self, secret: core.Secret, account: core.ServiceAccount, ca_pem: bytes) -> core.Secret:
        """Returns a copy of the Secret with the CA certificates, the namespace and a current token."""
        filled = copy_of(secret)
        annotations = filled.metadata.annotations
        data = filled.data
        annotations[ACCOUNT_UID] = account.metadata.uid
        data[service_account_files.CA_FILE] = ca_pem
        data[service_account_files.NAMESPACE] = secret.metadata.namespace.encode()
        # Replace the token unless it is signed with the current key, and is bound to this Secret.
        key_id = await self._authority.token_key()
        binding = unverified_secret_binding(data.get(service_account_files.TOKEN, b""))
        if binding != (key_id, secret.metadata.uid):
            data[service_account_files.TOKEN] = self._authority.token(key_id, account, secret).encode()
        return filled
