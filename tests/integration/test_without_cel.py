"""A cluster on a platform without the libraries for CEL serves the built-in kinds, and says what it lacks."""

import asyncio
import os
import sys

from tests.integration.clusters import cluster_of

HIDE_LIBRARIES = "import sys\nsys.modules.update(cel_expr_python=None, re2=None)\n"
BUILT_IN = r"""
{apiVersion: gateway.networking.k8s.io/v1, kind: Gateway, metadata: {name: a}, spec: {gatewayClassName: orchestra,
  listeners: [{name: web, protocol: HTTP, port: 80, hostname: "*.a.org"}]}}
---
{apiVersion: gateway.networking.k8s.io/v1, kind: HTTPRoute, metadata: {name: a}, spec: {parentRefs: [{name: a}],
  rules: [{matches: [{path: {type: RegularExpression, value: '/v\d+/.*'}}]}]}}
---
{apiVersion: snapshot.storage.k8s.io/v1, kind: VolumeSnapshot, metadata: {name: a},
  spec: {source: {persistentVolumeClaimName: a}}}
---
{apiVersion: resource.k8s.io/v1, kind: DeviceClass, metadata: {name: a}, spec: {}}
---
{apiVersion: resource.k8s.io/v1, kind: ResourceClaim, metadata: {name: a},
  spec: {devices: {requests: [{name: a, exactly: {deviceClassName: a}}]}}}
"""
NEEDS_CEL = """
{apiVersion: admissionregistration.k8s.io/v1, kind: ValidatingAdmissionPolicy, metadata: {name: a},
  spec: {validations: [{expression: "true"}], matchConstraints: {resourceRules: [
    {apiGroups: [""], apiVersions: [v1], operations: [CREATE], resources: [pods]}]}}}
"""


async def test_built_in_kinds_work_and_the_missing_libraries_are_reported(tmp_path, monkeypatch) -> None:
    async def orchestra(*words: str, text: str = "") -> str:
        process = await asyncio.create_subprocess_exec(
            *(sys.executable, "-P", "-m", "orchestra", *words, f"--server={cluster.server}"),
            stdin=asyncio.subprocess.PIPE,
            stdout=asyncio.subprocess.PIPE,
            stderr=asyncio.subprocess.STDOUT,
        )
        return (await process.communicate(text.encode()))[0].decode()

    (tmp_path / "sitecustomize.py").write_text(HIDE_LIBRARIES)
    monkeypatch.setenv("PYTHONPATH", str(tmp_path), prepend=os.pathsep)
    async with cluster_of(0) as (cluster, _):
        said = await orchestra("apply", "-f", "-", text=BUILT_IN)
        assert said.count(" created") == 5, said
        said = await orchestra("apply", "-f", "-", text=BUILT_IN.replace("*.a.org", "a b"))
        assert 'Invalid value: "a b": should match' in said
        said = await orchestra("apply", "-f", "-", text=NEEDS_CEL)
        assert "cannot compile CEL, because it lacks cel-expr-python and google-re2" in said
        for verb in ("status", "doctor"):
            said = await orchestra(verb)
            assert said.count("cannot evaluate CEL: it lacks cel-expr-python and google-re2") == 1, said
