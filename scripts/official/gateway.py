"""Runs the Gateway API's own conformance suite, with the profiles for HTTP, gRPC, TLS, TCP and UDP.

The suite also tests each extended feature that the GatewayClass claims in its status.
"""

import json
import re
import shutil
import subprocess
import tempfile
from ipaddress import ip_network
from pathlib import Path

from scripts.harness.bundled_crds import gateway_crd
from scripts.installer.programs import TOOLS
from scripts.official import images
from scripts.official.cluster import POOL, NotStarted

SUITE = TOOLS / "gateway-suite"
_ECHO_TAGS = ("v1.5.1", "v1.6.0-dev.2", "v1.6.0-dev.3")
_ECHO_IMAGES = [f"gateway-api/echo-basic:{tag}" for tag in _ECHO_TAGS]
# The backend of the tests of UDPRoutes.
_DNS_IMAGE = "coredns/coredns:v1.12.2"
# The field `retry` of an HTTPRoute's rule, which only the experimental channel has.
_RETRY_SCHEMA = {
    "type": "object",
    "properties": {
        "attempts": {"type": "integer"},
        "backoff": {"type": "string"},
        "codes": {"type": "array", "items": {"type": "integer"}},
    },
}
_RESULT = re.compile(r"^    --- (PASS|FAIL): TestConformance/(\w+) ", re.MULTILINE)


def provide(registry: str) -> None:
    """Pushes the suite's echo server and CoreDNS under the names of its public images."""
    with tempfile.TemporaryDirectory() as folder:
        maker = images.Maker(Path(folder), registry)
        maker.copy(SUITE / "echo-basic", "echo-basic")
        maker.layer("empty", "echo", entry="/echo-basic", user="65532:65532")
        maker.push("echo", *_ECHO_IMAGES)
        maker.copy(shutil.which("coredns"), "coredns")
        maker.layer("empty", "dns", entry="/coredns")
        maker.push("dns", _DNS_IMAGE)


def install_definitions() -> None:
    """Installs two of the bundled definitions as CRDs, and waits for the GatewayClass.

    That of HTTPRoutes gets the field `retry` for the tests of retries. That of GatewayClasses makes Orchestra
    create its class before any Gateway exists.
    """
    routes = gateway_crd("httproutes")
    for version in routes["spec"]["versions"]:
        spec = version["schema"]["openAPIV3Schema"]["properties"]["spec"]
        spec["properties"]["rules"]["items"]["properties"]["retry"] = _RETRY_SCHEMA
    for crd in (gateway_crd("gatewayclasses"), routes):
        command = ["orchestra", "apply", "--server-side", "-f", "-"]
        subprocess.run(command, input=json.dumps(crd), text=True, check=True)
    for condition in ("create", "condition=Accepted"):
        subprocess.run(["kubectl", "wait", f"--for={condition}", "gatewayclass/orchestra"], check=True)


def run(logs: Path, focus: str, skip: str, minutes: float) -> int:
    """Runs the tests whose names match, and prints the result. Returns 1 if one has failed."""
    logs.mkdir(exist_ok=True)
    usable = str(ip_network(POOL)[-2])
    unusable = "192.0.2.1"
    about = {"organization": "orchestra", "project": "orchestra", "version": "unreleased"}
    options = {
        "gatewayClassName": "orchestra",
        "conformanceProfiles": ["GATEWAY-HTTP", "GATEWAY-GRPC", "GATEWAY-TLS", "GATEWAY-TCP", "GATEWAY-UDP"],
        "reportOutputPath": str(logs / "report.yaml"),
        "implementation": {**about, "url": "https://orchestra.dev", "contact": ["maintainers"]},
        "usableNetworkAddresses": [{"type": "IPAddress", "value": usable}],
        "unusableNetworkAddresses": [{"type": "IPAddress", "value": unusable}],
    }
    (logs / "options.json").write_text(json.dumps(options))
    command = [
        SUITE / "gateway.test",
        f"-conformance-options-file={logs / 'options.json'}",
        "-test.v",
        f"-test.timeout={minutes}m",
        f"-test.run=TestConformance/({focus or '.'})",
        *([f"-test.skip=TestConformance/({skip})"] if skip else []),
    ]
    with (logs / "gateway.log").open("wb") as log:
        done = subprocess.run(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log, check=False)
    results = _RESULT.findall((logs / "gateway.log").read_text(errors="replace"))
    if not results:
        raise NotStarted(f"the suite has ended no test: see {log.name}")
    failed = [name for result, name in results if result == "FAIL"]
    print(*(f"FAILED {name}" for name in failed), sep="\n")
    print(f"{len(results) - len(failed)} of {len(results)} have passed", flush=True)
    return int(done.returncode != 0)
