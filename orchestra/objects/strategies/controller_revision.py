"""The strategy for ControllerRevision."""

from orchestra.objects.printers.ages import age
from orchestra.objects.strategies.strategy import Strategy
from orchestra.objects.validation.violations import FieldErrors
from orchestra.pb import apps

DOCS = {
    "ControllerRevision": {
        "": "One pod template in the history of a StatefulSet or a DaemonSet.",
        "data": "The template, as a patch for the owning workload. It cannot change.",
        "revision": "The position in the history. A rollback gives an old revision the highest number.",
    },
}


class ControllerRevisionStrategy(Strategy[apps.ControllerRevision]):
    columns = ("NAME", "CONTROLLER", "REVISION", "AGE")
    docs = DOCS

    def validate(self, errors: FieldErrors, obj: apps.ControllerRevision) -> None:
        from orchestra.objects.workloads.controller_revisions import patch_in

        errors.at_least("revision", obj.revision, minimum=0)
        if patch_in(obj) is None:
            errors.required("data", "a JSON object")

    def validate_update(
        self, errors: FieldErrors, new: apps.ControllerRevision, old: apps.ControllerRevision
    ) -> None:
        from orchestra.objects.workloads.controller_revisions import patch_in

        if patch_in(new) != patch_in(old):
            errors.immutable("data", patch_in(new))

    def table_row(self, obj: apps.ControllerRevision, now_ns: int) -> list[str]:
        controller = "<none>"
        for owner in obj.metadata.ownerReferences:
            if owner.controller:
                group = owner.apiVersion.rpartition("/")[0]
                controller = f"{owner.kind.lower()}{'.' if group else ''}{group}/{owner.name}"
        return [obj.metadata.name, controller, str(obj.revision), age(obj.metadata, now_ns)]


STRATEGY = ControllerRevisionStrategy()
