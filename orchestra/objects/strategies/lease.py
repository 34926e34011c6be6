"""The strategy for Lease."""

from orchestra.objects import names
from orchestra.objects.printers.ages import age
from orchestra.objects.strategies.strategy import Strategy
from orchestra.objects.validation.violations import FieldErrors
from orchestra.pb import coordination

DOCS = {
    "Lease": {
        "": "A lock with a time limit, used for leader election and for heartbeats.",
        "spec": "The holder, and the duration of the lease.",
    },
    "LeaseSpec": {
        "": "The holder, and the duration of the lease.",
        "acquireTime": "When the holder acquired the lease.",
        "holderIdentity": "The identity of the current holder.",
        "leaseDurationSeconds": "How long other candidates wait after renewTime before they take the lease.",
        "leaseTransitions": "How often the holder has changed.",
        "preferredHolder": "The holder to which the lease should pass.",
        "renewTime": "When the holder last renewed the lease.",
        "strategy": "How the holder is elected.",
    },
}


class LeaseStrategy(Strategy[coordination.Lease]):
    """The server only stores Leases; the competing clients check their expiry."""

    allows_create_on_update = True
    update_requires_resource_version = True
    has_generation = False
    columns = ("NAME", "HOLDER", "AGE")
    docs = DOCS

    def validate(self, errors: FieldErrors, obj: coordination.Lease) -> None:
        spec = obj.spec
        if spec.HasField("leaseDurationSeconds") and spec.leaseDurationSeconds <= 0:
            errors.invalid("spec.leaseDurationSeconds", spec.leaseDurationSeconds, "must be greater than 0")
        errors.at_least("spec.leaseTransitions", spec.leaseTransitions, minimum=0)
        if "/" in spec.strategy:
            # `spec.strategy` names a method of leader election. A custom one has a prefix: example.com/name.
            # Kubernetes itself defines only OldestEmulationVersion.
            errors.check("spec.strategy", spec.strategy, names.qualified_name)
        else:
            errors.one_of_if_set("spec", spec, field="strategy", supported=("OldestEmulationVersion",))
        if spec.preferredHolder and not spec.strategy:
            errors.forbidden("spec.preferredHolder", "may only be specified if `strategy` is defined")

    def table_row(self, obj: coordination.Lease, now_ns: int) -> list[str]:
        return [obj.metadata.name, obj.spec.holderIdentity, age(obj.metadata, now_ns)]


STRATEGY = LeaseStrategy()
