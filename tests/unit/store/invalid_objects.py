"""Puts objects into the store that no write would get past validation."""

from typing import Any

from orchestra.apiserver.encoding import encode_for_storage
from orchestra.objects.kinds import kind_of
from orchestra.store.mvcc.model import Put, Txn


async def store_unchecked(store: Any, obj: Any) -> None:
    key = kind_of(obj).key(obj.metadata.namespace, obj.metadata.name)
    await store.txn(Txn(success=[Put(key.encode(), encode_for_storage(obj))]))
