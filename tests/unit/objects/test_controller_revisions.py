"""The data of a ControllerRevision is what kubectl computes from its workload."""

from orchestra.objects.workloads.controller_revisions import revision_data
from orchestra.pb import core


def test_the_data_has_the_bytes_that_go_writes():
    template = core.PodTemplateSpec()
    template.spec.containers.add(name="c", command=["é && b > c"], workingDir="")
    container = r'{"command":["é \u0026\u0026 b \u003e c"],"name":"c","resources":{}}'
    wanted = (
        '{"spec":{"template":{"$patch":"replace","metadata":{},"spec":{"containers":[' + container + "]}}}}"
    )
    assert revision_data(template).raw.decode() == wanted
