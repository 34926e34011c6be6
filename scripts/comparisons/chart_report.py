"""Reports which Helm charts' Ingresses Orchestra serves with no refusal and no ignored annotation.

`./scripts/chart-report FOLDER` reads each NAME.yaml in the folder, which is the output of `helm template`. A
file CHART.VARIANT.yaml has further settings for the same chart, and a chart counts only if all of its files
do. `chart_sources.tsv` lists the charts behind the figure in docs/reference/proxy.md.

Each file's objects are created in a control plane in memory. Its Ingresses then have to get an address and no
warning, and HAProxy has to accept the resulting configuration. No request is sent. The script supplies the
TLS Secrets, which a user or cert-manager would create. It also replaces a chart's generated Secrets, since
they are not valid at the simulated date.
"""

import argparse
import asyncio
import logging
import re
import subprocess
import sys
import tempfile
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any

from orchestra.base.errors import OrchestraError
from orchestra.features.ingress.model.annotations.traefik.names import API_GROUPS
from orchestra.objects.codec.decode import decode
from orchestra.objects.kinds import CONFIG_MAP, EVENT, INGRESS, SECRET, SERVICE
from orchestra.objects.manifests import load_documents
from orchestra.pb import core, custom, meta, networking
from orchestra_agent.features.ingress.haproxy.desired import DesiredConfig, FrontListener
from orchestra_agent.features.ingress.haproxy.proxy import HAProxyController
from tests.first_tier import guarded
from tests.integration.features.ingress.haproxy.rig import pem
from tests.unit.features.ingress.control.ingresses.traefik_objects import traefik_definition
from tests.unit.features.ingress.control.leader import Leader, leading

# The built-in kinds that an Ingress can refer to, with the Ingresses last.
_KINDS = (SERVICE, CONFIG_MAP, SECRET, INGRESS)
# In virtual time. The ingress controller reports a problem once it has lasted for a second.
_SETTLING_SECONDS = 5


def _documents(path: Path) -> list[dict[str, Any]]:
    """Returns a file's objects as JSON values. It raises ValueError if Orchestra cannot read the file."""
    loaded = load_documents(path.read_bytes(), path.name, by_name=True, custom=True)
    if not loaded.is_whole:
        raise ValueError(f"the file cannot be read: {loaded.problems[0]}")
    return [each.data for each in loaded.objects]


def _with_tls_secrets(
    secrets: Sequence[core.Secret], ingresses: Sequence[networking.Ingress]
) -> Iterator[core.Secret]:
    # The host names of each TLS Secret.
    wanted: dict[tuple[str, str], list[str]] = {}
    for ingress in ingresses:
        for tls in ingress.spec.tls:
            key = ingress.metadata.namespace, tls.secretName
            if tls.secretName:
                wanted.setdefault(key, []).extend(tls.hosts)
    yield from (each for each in secrets if (each.metadata.namespace, each.metadata.name) not in wanted)
    for (namespace, name), hosts in wanted.items():
        chain, marker, key_text = pem("example.org", names=hosts).partition(b"-----BEGIN PRIVATE")
        yield core.Secret(
            metadata=meta.ObjectMeta(namespace=namespace, name=name),
            type="kubernetes.io/tls",
            data={"tls.crt": chain, "tls.key": marker + key_text},
        )


async def _create_traefik_objects(leader: Leader, documents: Sequence[dict[str, Any]]) -> None:
    """Creates Middlewares and the like, with definitions that stand in for Traefik's CRDs."""
    defined = set()
    for document in documents:
        group = document["apiVersion"].partition("/")[0]
        name = document["kind"]
        if group not in API_GROUPS:
            continue
        if (group, name) not in defined:
            await leader.objects.create(traefik_definition(group, name))
            await asyncio.sleep(_SETTLING_SECONDS)
            defined.add((group, name))
        custom_object = decode(custom.CustomObject, document).message
        custom_object.plural = f"{name.lower()}s"
        custom_object.namespaced = True
        await leader.objects.create(custom_object)


async def _translate(documents: list[dict[str, Any]], namespace: str) -> tuple[DesiredConfig, list[str]]:
    """Returns what a node's proxy would be asked to serve, and the problems of the Ingresses."""
    for document in documents:
        document["metadata"]["namespace"] = document["metadata"].get("namespace") or namespace
    objects = {
        kind: [decode(kind.message, each).message for each in documents if each["kind"] == kind.kind]
        for kind in _KINDS
    }
    objects[SECRET] = list(_with_tls_secrets(objects[SECRET], objects[INGRESS]))
    problems = [] if objects[INGRESS] else ["the file has no Ingress"]
    async with leading() as leader:
        agent = await leader.join("n1")
        namespaces = {each["metadata"]["namespace"] for each in documents}
        for name in sorted(namespaces - {"default", "kube-system"}):
            await leader.objects.create(core.Namespace(metadata=meta.ObjectMeta(name=name)))
        await _create_traefik_objects(leader, documents)
        for kind in _KINDS:
            for each in objects[kind]:
                await leader.objects.create(each)
        await asyncio.sleep(_SETTLING_SECONDS)
        for event in (await leader.objects.list(EVENT)).items:
            if event.involvedObject.kind == INGRESS.kind and event.type == "Warning":
                problems.append(f"{event.involvedObject.name}: {event.reason}: {event.message}")
        for ingress in (await leader.objects.list(INGRESS)).items:
            if not ingress.status.loadBalancer.ingress and not problems:
                problems.append(f"{ingress.metadata.name}: it has no address")
        listeners = {name: FrontListener(it, (("127.0.0.1", it.port),)) for name, it in agent.fronts.items()}
        certificates = {name: each.pem for name, each in agent.certificates.items()}
        return DesiredConfig(listeners, dict(agent.hosts), certificates), problems


def _check_with_haproxy(desired: DesiredConfig, version: tuple[int, int]) -> list[str]:
    """Writes the proxy's configuration, and returns what HAProxy rejects. HAProxy is not started."""
    with tempfile.TemporaryDirectory() as folder:
        proxy = HAProxyController(Path(folder, "proxy"), ["haproxy"], version)
        refused = asyncio.run(proxy.apply(desired))
        checked = subprocess.run([*proxy.command(), "-c"], capture_output=True, text=True, check=False)
    problems = [f"{source}: {why}" for source, why in refused.items()]
    return [*problems, f"haproxy -c: {checked.stderr.strip()}"] if checked.returncode else problems


def problems_of(path: Path, version: tuple[int, int]) -> list[str]:
    """Returns why the Ingresses in a file are not served unchanged. `version` is that of HAProxy."""
    try:
        documents = _documents(path)
        # In this block, asyncio runs on virtual time.
        with guarded():
            desired, problems = asyncio.run(_translate(documents, namespace=path.name.partition(".")[0]))
    except (OrchestraError, ValueError) as error:
        return [str(error)]
    return problems + _check_with_haproxy(desired, version)


def haproxy_version() -> tuple[int, int]:
    """Returns the version of the HAProxy on PATH."""
    printed = subprocess.run(["haproxy", "-v"], capture_output=True, text=True, check=True).stdout
    major, minor = re.findall(r"version (\d+)\.(\d+)", printed)[0]
    return int(major), int(minor)


def main() -> int:
    """Prints a line for each file and a summary. The exit status is 1 unless all charts are served."""
    parser = argparse.ArgumentParser(prog="scripts/chart-report", description=__doc__.partition("\n")[0])
    parser.add_argument("folder", type=Path, help="has the output of `helm template` for each chart")
    folder = parser.parse_args().folder
    paths = sorted(folder.glob("*.yaml"))
    if not paths:
        parser.error(f"{folder} has no file NAME.yaml")
    # The control plane would complain that the simulated node reports no status.
    logging.disable(logging.WARNING)
    version = haproxy_version()
    failed = []
    for path in paths:
        problems = problems_of(path, version)
        print(f"{path.stem:32} {'NOT served unchanged' if problems else 'served'}", flush=True)
        for problem in problems:
            print(f"    {problem}")
        if problems:
            failed.append(path)
    charts = {path.name.partition(".")[0] for path in paths}
    failed_charts = {path.name.partition(".")[0] for path in failed}
    print(
        f"\n{len(charts - failed_charts)} of {len(charts)} charts ({len(paths) - len(failed)} of {len(paths)} "
        "files) are served with no refusal and no ignored annotation."
    )
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main())
