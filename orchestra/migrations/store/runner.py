"""Lists the store's migrations, and applies them to a store or to one object of a backup."""

from collections.abc import Awaitable, Callable
from typing import Final

from orchestra.apiserver import ObjectStore
from orchestra.apiserver.guarded_store import GuardedStore
from orchestra.base.log import get_logger
from orchestra.migrations.store import (
    m001_cluster_ips,
    m002_health_check_ports,
    m003_copied_requests,
    m004_resize_policies,
    m005_explicit_tolerations,
    m006_obsolete_marks,
    m007_exposure_policy,
    m008_exempt_settings,
)
from orchestra.migrations.store.migration import HasKey, OldStore, is_absent, is_unchanged
from orchestra.objects.kinds import ApiObject, Kind
from orchestra.objects.network.ranges import ClusterRanges
from orchestra.store.mvcc.model import Range
from orchestra.store.mvcc.store_format import FORMAT_KEY, checked_format, put_format

log = get_logger("master")

# The migration at index N leads from the format N to N + 1.
MIGRATIONS: Final = (
    m001_cluster_ips.MIGRATION,
    m002_health_check_ports.MIGRATION,
    m003_copied_requests.MIGRATION,
    m004_resize_policies.MIGRATION,
    m005_explicit_tolerations.MIGRATION,
    m006_obsolete_marks.MIGRATION,
    m007_exposure_policy.MIGRATION,
    m008_exempt_settings.MIGRATION,
)


async def migrate(objects: ObjectStore, choose_ranges: Callable[[], Awaitable[ClusterRanges]]) -> None:
    """Runs the migrations that a store lacks. Several masters may do so at once.

    Raises: NewerFormat; Unavailable or DeadlineExceeded, after which it can be called again.
    """
    while True:
        found = (await GuardedStore(objects.store).range(Range(FORMAT_KEY))).kvs
        number = checked_format(found, "the cluster's store")
        if number == len(MIGRATIONS):
            return
        has_same_format = is_unchanged(found[0]) if found else is_absent(FORMAT_KEY)
        store = OldStore(objects, GuardedStore(objects.store, guards=[has_same_format]), choose_ranges)
        migration = MIGRATIONS[number]
        for kind, convert in migration.converters.items():
            await store.convert_all(kind, convert)
        if migration.run is not None:
            await migration.run(store)
        await store.raw.commit(compare=(), ops=[put_format(number + 1)])
        log.info("migrated the store", format=number + 1)


def migrate_object(kind: Kind, obj: ApiObject, store_format: int, has_key: HasKey) -> None:
    """Converts, in place, an object that was read from a store of this format."""
    for migration in MIGRATIONS[store_format:]:
        if convert := migration.converters.get(kind):
            convert(obj)
        if convert_saved := migration.backup_converters.get(kind):
            convert_saved(obj, has_key)
