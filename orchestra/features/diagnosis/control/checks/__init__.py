"""The checks of a cluster. Each is one function with the decorator `check`, in one of these modules."""

from orchestra.features.diagnosis.control.checks import (
    applications,
    exposure,
    extensions,
    masters,
    nodes,
    routes,
    storage,
)

# Among problems of one severity, those of an earlier module come first, since they may explain the later.
MODULES = (masters, nodes, storage, extensions, applications, routes, exposure)
