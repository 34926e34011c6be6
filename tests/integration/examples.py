"""The manifests of examples/, for tests on real processes."""

from pathlib import Path
from typing import Any

from orchestra.client import Client
from orchestra.objects.manifests import load_documents

EXAMPLES = Path(__file__).resolve().parent.parent.parent / "examples"
PROBE_SECONDS = 60


async def apply(client: Client, name: str) -> list[Any]:
    """Applies one, and answers what it has come to.

    Its pods may take their time to say that they are ready: here nobody is to be taken out of rotation because
    the machine is busy.
    """
    loaded = load_documents((EXAMPLES / name).read_bytes(), name)
    assert not loaded.problems
    for each in loaded.objects:
        if hasattr(each.obj, "spec") and hasattr(each.obj.spec, "template"):
            for container in each.obj.spec.template.spec.containers:
                if container.HasField("readinessProbe"):
                    container.readinessProbe.timeoutSeconds = PROBE_SECONDS
    return [(await client.apply(each.obj))[0] for each in loaded.objects]
