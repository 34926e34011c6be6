"""0.3.0 did not reserve a Service's healthCheckNodePort, so another Service could get the same port."""

from orchestra.apiserver.allocators.node_ports import port_key, port_owner
from orchestra.migrations.store.migration import Migration, OldStore, is_absent, is_unchanged
from orchestra.objects.kinds import SERVICE
from orchestra.objects.validation.services import has_health_check
from orchestra.pb import core
from orchestra.store.mvcc.model import KeyValue, Put, Txn


async def reserve_ports(store: OldStore) -> None:
    async def reserve(kv: KeyValue, service: core.Service) -> bool:
        if not has_health_check(service.spec) or not service.spec.healthCheckNodePort:
            return True
        key = port_key(service.spec.healthCheckNodePort)
        # A port that another Service has got meanwhile stays with that one.
        put_if_free = Txn([is_absent(key)], [Put(key, port_owner(service))])
        return (await store.raw.commit([is_unchanged(kv)], [put_if_free])).succeeded

    await store.for_each(SERVICE, reserve)


MIGRATION = Migration(run=reserve_ports)
