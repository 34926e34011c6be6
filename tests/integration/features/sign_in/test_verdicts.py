"""A master gives OpenID Connect tokens and configurations the same verdicts as the real kube-apiserver."""

import asyncio
import json
import subprocess
from pathlib import Path

import aiohttp
import pytest

from orchestra.base.errors import UsageError
from orchestra.hosts.local.addresses import free_ports
from orchestra.security.access.oidc.configuration import with_file_content
from orchestra.security.access.oidc.settings import AuthenticationSettings
from tests.integration.access.secure_master import secure_master
from tests.integration.features.sign_in import identity_provider, verdict_cases
from tests.integration.features.sign_in.identity_provider import new_key
from tests.integration.kubernetes.kubectl import Kubectl
from tests.integration.kubernetes.real_kubernetes import Programs
from tests.integration.kubernetes.recordings import Recording, installed
from tests.needs import needs
from tests.waiting import until

pytestmark = needs("kubectl", "kubernetes", "etcd", "openssl")

SELF_REVIEWS = "/apis/authentication.k8s.io/v1/selfsubjectreviews"


def recording_of(request, name):
    modules = (__file__, verdict_cases.__file__, identity_provider.__file__)
    return Recording(request.config, f"sign-in-{name}", *map(Path, modules), *installed("kube-apiserver"))


async def verdicts(admin: Kubectl, provider, tokens):
    """Returns the user or the status for each token, for a rotation of the key, and for anonymous requests."""
    async with aiohttp.ClientSession(admin.url, connector=aiohttp.TCPConnector(ssl=admin.tls)) as session:

        async def verdict(token):
            headers = {"authorization": f"Bearer {token}"}
            async with session.post(SELF_REVIEWS, json={}, headers=headers) as response:
                return (await response.json())["status"]["userInfo"] if response.ok else response.status

        # kube-apiserver refuses an issuer's tokens until it has contacted that issuer in the background.
        for name in tokens.keys() & {"good", "good from the other issuer", "good with distributed groups"}:
            await until(lambda name=name: verdict(tokens[name]), lambda found: found != 401, what=name)
        found = dict(zip(tokens, await asyncio.gather(*map(verdict, tokens.values())), strict=True))
        old_keys = provider.keys
        await provider.update(keys=[new_key("second")])
        found["good with the new key"] = await verdict(provider.token("ann"))
        found["withdrawn key"] = await verdict(provider.token("ann", key=old_keys[0], jti="unseen"))
        await provider.update(keys=old_keys)
        statuses = {}
        for path in verdict_cases.ANONYMOUS_PATHS:
            async with session.get(path) as response:
                statuses[path] = response.status
    return {"tokens": found, "anonymous": statuses}


@pytest.mark.parametrize("way", ["flags", "configuration"])
async def test_tokens_get_the_verdicts_of_kubernetes(request, tmp_path, provider, way):
    await verdict_cases.prepare(provider)
    file = tmp_path / "authentication.json"
    file.write_text(json.dumps(verdict_cases.configuration(provider)))
    flags = verdict_cases.flags(provider) if way == "flags" else [f"--authentication-config={file}"]
    tokens_for = getattr(verdict_cases, f"tokens_for_{way}")
    recording = recording_of(request, way)
    if recording.answers is None:
        with Programs(tmp_path / "real") as programs:
            own_flags = ("--endpoint-reconciler-type=none", "--bind-address=127.0.0.1")
            admin = await programs.start_api("127.0.0.1", free_ports(1)[0], *own_flags, *flags)
            recording.answers = await verdicts(admin, provider, tokens_for(provider))
        recording.save(recording.answers)
    real = recording.answers
    accepted = {name for name, verdict in real["tokens"].items() if verdict != 401}
    assert accepted == {name for name in real["tokens"] if name.startswith("good")}

    async with secure_master(tmp_path / "master", *flags) as master:
        admin = await Kubectl.of_new_user(master.owner, master.address, tmp_path / "admin")
        own = await verdicts(admin, provider, tokens_for(provider))
    assert own["tokens"] == real["tokens"]
    # Without the field `anonymous`, a master answers 401 where Kubernetes' anonymous user gets 403.
    if way == "configuration":
        assert own["anonymous"] == real["anonymous"]


def test_an_invalid_file_gets_the_errors_of_kubernetes(request, tmp_path):
    file = tmp_path / "authentication.json"
    file.write_text(json.dumps(verdict_cases.INVALID))
    recording = recording_of(request, "errors")
    if recording.answers is None:
        subprocess.run(
            ["openssl", "genrsa", "-out", "key", "2048"], cwd=tmp_path, check=True, capture_output=True
        )
        command = [
            *("kube-apiserver", f"--authentication-config={file}", "--cert-dir=.", "--advertise-address=127.0.0.1"),
            *("--bind-address=127.0.0.1", f"--secure-port={free_ports(1)[0]}", "--etcd-servers=unix://no-etcd"),
            *("--service-account-key-file=key", "--service-account-signing-key-file=key"),
            "--service-account-issuer=https://kubernetes.default.svc",
        ]  # fmt: skip
        ended = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False)
        recording.answers = ended.stderr
        recording.save(recording.answers)
    with pytest.raises(UsageError) as refusal:
        with_file_content(AuthenticationSettings(), file.read_bytes())

    def errors_in(text):
        listed = text.partition("invalid authentication configuration: [")[2].rpartition("]")[0]
        return " ".join(listed.split()).replace(", anonymous.", ", jwt[anonymous.").split(", jwt[")

    assert len(errors_in(recording.answers)) > 30, recording.answers
    assert errors_in(str(refusal.value)) == errors_in(recording.answers)
