"""The conformance suite of the OCI distribution specification, over TLS."""

import asyncio
import re
import subprocess

from tests.integration.access.secure_master import secure_master
from tests.integration.installed_tools import program


async def test_pull_push_discovery_and_management(tmp_path):
    async with secure_master(tmp_path / "m1") as master:
        admin = await master.user("admin", groups=["system:masters"])
        (tmp_path / "ca.crt").write_bytes(admin.authorities)
        settings = {
            "SSL_CERT_FILE": str(tmp_path / "ca.crt"),
            "OCI_REGISTRY": master.address,
            "OCI_USERNAME": "admin",
            "OCI_PASSWORD": admin.token,
            "OCI_API_BLOBS_DIGEST_HEADER": "true",
            "OCI_API_BLOBS_UPLOAD_CANCEL": "true",
            "OCI_API_MANIFESTS_DIGEST_HEADER": "true",
        }
        done = await asyncio.to_thread(
            subprocess.run,
            [program("oci-conformance")],
            env=settings,
            cwd=tmp_path,
            capture_output=True,
            text=True,
        )
    assert done.returncode == 0, done.stdout[-5000:]
    assert re.search(r"Result: Pass", done.stdout)
