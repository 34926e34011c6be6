"""CSINode: the CSI drivers of a node."""

from orchestra.objects import names
from orchestra.objects.docs.csi import CSI_DOCS
from orchestra.objects.printers.ages import age
from orchestra.objects.strategies.strategy import Strategy
from orchestra.objects.validation.field_checks import each, present
from orchestra.objects.validation.violations import Findings
from orchestra.pb import storage

_NODE_ID_LENGTH_MAX = 256


class CsiNodeStrategy(Strategy[storage.CSINode]):
    """Drivers come and go, and one that stays cannot change."""

    update_needs_version = True
    has_generation = False
    unheeded = "Orchestra stores CSINodes, and its nodes call no CSI driver"
    columns = ("NAME", "DRIVERS", "AGE")
    docs = CSI_DOCS

    def validate(self, found: Findings, obj: storage.CSINode) -> None:
        drivers = set[str]()
        for path, driver in each("spec.drivers", obj.spec.drivers):
            found.check_required(f"{path}.name", driver.name, names.driver_name)
            found.unique(f"{path}.name", driver.name, drivers)
            if present(found, f"{path}.nodeID", driver.nodeID) and len(driver.nodeID) > _NODE_ID_LENGTH_MAX:
                found.invalid(
                    f"{path}.nodeID", driver.nodeID, f"must be {_NODE_ID_LENGTH_MAX} characters or less"
                )
            found.at_least(f"{path}.allocatable.count", driver.allocatable.count, 0)
            keys = set[str]()
            for key in driver.topologyKeys:
                found.check_required(path, key, names.qualified_name)
                found.unique(path, key, keys)

    def validate_update(self, found: Findings, new: storage.CSINode, old: storage.CSINode) -> None:
        from orchestra.objects.codec.zero_values import same

        before = {driver.name: driver for driver in old.spec.drivers}
        for driver in new.spec.drivers:
            if not same(driver, before.get(driver.name, driver)):
                found.immutable("spec.drivers", driver)

    def row(self, obj: storage.CSINode, now_ns: int) -> list[str]:
        return [obj.metadata.name, str(len(obj.spec.drivers)), age(obj.metadata, now_ns)]


STRATEGY = CsiNodeStrategy()
