"""The controller of token Secrets: fills each with a token of its ServiceAccount that lasts as long as both.

A token that it has not issued stays as it is, and so does a Secret whose account is not there yet.
"""

from typing import Final

from orchestra.aio.workqueue import WorkQueue
from orchestra.base import service_account_files
from orchestra.control.controllers.auth.certificates import Authority
from orchestra.control.controllers.framework.contract import DONE, ControllerContext, ReconcileResult
from orchestra.control.controllers.framework.writes import OwnWrites, unless_gone
from orchestra.objects.copying import copy_of
from orchestra.objects.kinds import SECRET, SERVICE_ACCOUNT
from orchestra.objects.pods.service_accounts import ACCOUNT_NAME, ACCOUNT_UID, TOKEN_TYPE
from orchestra.pb import core
from orchestra.security.pki.service_account_tokens import unverified_secret_binding
from orchestra.store.informer import latest

# Releases up to 0.5.0 noted in this annotation what the token itself says. Terraform saw it as drift.
_FORMER_ANNOTATION: Final = "orchestra.dev/token"
_BY_ACCOUNT: Final = "token-account"

Key = tuple[str, str]


def _accounts_of(secret: core.Secret) -> list[str]:
    metadata = secret.metadata
    return (
        [f"{metadata.namespace}/{metadata.annotations.get(ACCOUNT_NAME)}"]
        if secret.type == TOKEN_TYPE
        else []
    )


class TokenSecretsReconciler:
    """Its keys are the namespaces and names of token Secrets."""

    def __init__(self, context: ControllerContext, authority: Authority) -> None:
        self.queue: WorkQueue[Key] = WorkQueue(rng=context.objects.rng)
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
        """Every token Secret."""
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
        """Fills a Secret, renews it when the authority is replaced, and deletes it with its account."""
        await self._writes.wait_until_cached(key, self._secrets)
        secret = self._secrets.get(*key)
        authorities = self._authority.certificates()
        if secret is None or secret.type != TOKEN_TYPE or not authorities:
            return DONE
        metadata = secret.metadata
        annotations = secret.metadata.annotations
        token = secret.data.get(service_account_files.TOKEN, b"")
        claimed = unverified_secret_binding(token)
        if token and claimed is None:
            return DONE
        await self._accounts.wait_revision(int(metadata.resourceVersion))
        account = self._accounts.get(key[0], annotations.get(ACCOUNT_NAME, ""))
        is_issued = claimed is not None and claimed[1] == metadata.uid
        if is_issued and (account is None or account.metadata.uid != annotations.get(ACCOUNT_UID)):
            await unless_gone(self._writes.delete(key, secret, unchanged=True))
        elif account is not None and not secret.immutable:
            filled = await self._filled(secret, account, authorities)
            if filled != secret:
                await unless_gone(self._writes.update(key, filled))
        return DONE

    async def _filled(
        self, secret: core.Secret, account: core.ServiceAccount, authorities: bytes
    ) -> core.Secret:
        filled = copy_of(secret)
        annotations = filled.metadata.annotations
        data = filled.data
        annotations[ACCOUNT_UID] = account.metadata.uid
        data[service_account_files.AUTHORITIES] = authorities
        data[service_account_files.NAMESPACE] = secret.metadata.namespace.encode()
        key = await self._authority.token_key()
        annotations.pop(_FORMER_ANNOTATION, None)
        if unverified_secret_binding(data.get(service_account_files.TOKEN, b"")) != (
            key,
            secret.metadata.uid,
        ):
            data[service_account_files.TOKEN] = self._authority.token(key, account, secret).encode()
        return filled
