"""`set --local`, which needs no cluster."""

import io
import json
import shlex

import pytest

from orchestra.cli.main import run
from orchestra.cli.resources.set_commands import pod_spec_of
from orchestra.objects.codec import from_manifest, to_manifest
from orchestra.objects.generic.templates import template_of
from orchestra.objects.kinds import DAEMON_SET, KINDS, POD
from tests.unit.store import samples


@pytest.fixture
def typed(tmp_path, monkeypatch):
    """Types a line for an object. Returns the printed object, or the error."""
    monkeypatch.setenv("ORCHESTRA_CONFIG", "/dev/null")

    async def type_line(obj, line):
        path, out, err = tmp_path / "object.json", io.StringIO(), io.StringIO()
        path.write_text(json.dumps(to_manifest(obj)))
        code = await run(["set", *shlex.split(line), "--local", "-f", str(path), "-ojson"], out=out, err=err)
        return err.getvalue() if code else from_manifest(json.loads(out.getvalue()))[0]

    return type_line


def with_sidecar():
    made = samples.sample(DAEMON_SET, "d")
    side = made.spec.template.spec.initContainers.add(name="side", image="old")
    for name in "ABC":
        side.env.add(name=name, value="1")
    side.resources.limits["cpu"].string = "1"
    return made


@pytest.mark.parametrize("kind", [POD, *(k for k in KINDS if template_of(k.new()) is not None)], ids=repr)
async def test_every_kind_with_pods(typed, kind):
    obj = samples.sample(kind, "it")
    for line in ("image *=new:2", "env A=b=c", "resources --requests=cpu=5m", "sa reader"):
        obj = await typed(obj, line)
    spec = pod_spec_of(obj)
    first = spec.containers[0]
    assert (first.image, first.env[-1].value, spec.serviceAccountName) == ("new:2", "b=c", "reader")
    assert first.resources.requests["cpu"].string == "5m"


async def test_variables_keep_their_order(typed, monkeypatch):
    monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO(b"# comment\r\nE=a # b\r\n")))
    spec = pod_spec_of(await typed(with_sidecar(), "env -c s* D=x- A= B- -"))
    found = [f"{each.name}={each.value}" for each in spec.initContainers[0].env]
    assert found == ["A=", "C=1", "D=x-", "E=a # b"]
    assert not spec.containers[0].env


async def test_zero_removes_a_limit(typed):
    spec = pod_spec_of(await typed(with_sidecar(), "resources --limits=cpu=0,memory=1Gi"))
    assert list(spec.initContainers[0].resources.limits) == ["memory"]


@pytest.mark.parametrize(
    ("line", "error"),
    [
        ("image side=a nil=b", 'container named "nil" in daemonset.apps/d (it has: side, '),
        ("image side=", "CONTAINER=IMAGE"),
        ("image *=a side=b", "leave out the others"),
        ("image ds/d side=b", "--local changes only manifests"),
        ("env", "at least one change"),
        ("env A=2 A-", "both modify and remove A"),
        ("env A=2 --overwrite=false", "'A' already has a value"),
        ("env =2", "expected NAME=value"),
        ("env --keys=a", "--keys needs --from"),
        ("env --from=pod/p", "--from takes configmap/NAME"),
        ("resources", "--limits or --requests is required"),
        ("resources --limits=cpu=lots", "invalid --limits"),
        ("selector a=b", "is for services"),
        ("selector a!=b", "KEY=VALUE only"),
        ("serviceaccount", "then the service account"),
    ],
)
async def test_mistakes(typed, line, error):
    assert error in await typed(with_sidecar(), line)
