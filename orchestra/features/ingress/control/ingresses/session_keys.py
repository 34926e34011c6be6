"""Maintains the Secret with the keys of browsers' sessions, for the dashboard and for protected applications.

The Secret exists while the dashboard is published and the cluster has a sign-in provider. Routes that require
sign-in are refused without it. `objects/network/session_keys.py` describes its content.
"""

import os
from collections.abc import Callable
from typing import Final

from orchestra.aio.workqueue import WorkQueue
from orchestra.base.units import NS_PER_SECOND
from orchestra.control.controllers.framework.contract import DONE, Key, ReconcileResult, key_of
from orchestra.control.controllers.framework.writes import OwnWrites, unless_gone
from orchestra.features.ingress.control.context import Edge
from orchestra.features.sign_in.model.dashboard import DASHBOARD_KEY, dashboard_url
from orchestra.informers import latest
from orchestra.objects.kinds import INGRESS, ApiObject
from orchestra.objects.network.session_keys import KEY_BYTES, SESSION_KEYS_KEY, SessionKeys, read_session_keys
from orchestra.pb import core, meta

# While the dashboard is published, the reconciler polls, because no object changes with the provider.
_POLL_AGAIN: Final = ReconcileResult(requeue_after_ns=NS_PER_SECOND)


class SessionKeysReconciler:
    """Creates, updates and deletes the Secret. It queues only SESSION_KEYS_KEY."""

    def __init__(self, edge: Edge) -> None:
        self.queue: WorkQueue[Key] = WorkQueue(rng=edge.context.rng)
        self._writes: OwnWrites[Key] = OwnWrites(edge.context.objects)
        self._ingresses = edge.context.informers.of(INGRESS)
        self._secrets = edge.secrets.informer
        self.informers = (self._ingresses, self._secrets)
        self._provider = edge.sign_in_provider

    def subscribe(self) -> list[Callable[[], None]]:
        return [each.subscribe(self._changed, replays=False) for each in self.informers]

    def all_keys(self) -> list[Key]:
        return [SESSION_KEYS_KEY]

    def _changed(self, old: ApiObject | None, new: ApiObject | None) -> None:
        if key_of(latest(old, new)) in (DASHBOARD_KEY, SESSION_KEYS_KEY):
            self.queue.add(SESSION_KEYS_KEY)

    async def reconcile(self, key: Key) -> ReconcileResult:
        """Makes the Secret match the dashboard's URL and the provider."""
        await self._writes.wait_until_cached(key, self._secrets)
        ingress = self._ingresses.get(*DASHBOARD_KEY)
        url = "" if ingress is None else dashboard_url(ingress)
        provider = await self._provider() if url else ""
        secret = self._secrets.get(*key)
        if ingress is None or not provider:
            if secret is not None:
                await unless_gone(self._writes.delete(key, secret))
            return _POLL_AGAIN if url else DONE
        keys = read_session_keys(secret)
        if keys is None or keys.provider != provider:
            keys = SessionKeys(url, provider, os.urandom(KEY_BYTES), os.urandom(KEY_BYTES))
        data = keys._replace(url=url).secret_data()
        if secret is None:
            # This reconciler does not run in a cluster without Ingresses, so the garbage collector helps.
            owner = meta.OwnerReference(
                apiVersion=INGRESS.api_version,
                kind=INGRESS.kind,
                name=ingress.metadata.name,
                uid=ingress.metadata.uid,
            )
            metadata = meta.ObjectMeta(namespace=key[0], name=key[1], ownerReferences=[owner])
            await self._writes.create(key, core.Secret(metadata=metadata, data=data))
        elif dict(secret.data) != data:
            await self._writes.update(key, core.Secret(metadata=secret.metadata, type=secret.type, data=data))
        return _POLL_AGAIN
