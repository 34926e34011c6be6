"""An ACME authority in memory, which validates through the routes that an agent has got."""

import asyncio
import contextlib
import time
from datetime import UTC, datetime

from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.serialization import Encoding

from orchestra.features.ingress.control.certificates.acme_client import AcmeError
from orchestra.security.pki.keys import load_private, new_key

DIRECTORY = "https://ca.invalid/directory"


class Authority:
    """It has the methods of `acme_process.AcmeSession`.

    broken: hosts that it cannot reach. errors, held: by method, what it raises, and what it waits for at its end.
    """

    def __init__(self):
        self.agent, self.life, self.key, self.front = None, 3600, load_private(new_key()), "nodes/80"
        self.broken, self.errors, self.held, self.addresses, self.windows = set(), {}, {}, {}, {}
        self.calls, self.orders, self.chains, self.failures, self.accounts = [], [], {}, [], set()
        self.sessions = self.most_sessions = 0
        # The TXT records as (name, value), and the name servers that do not show them (None: none answers).
        self.txt = set()
        self.lagging = []
        # The last order's hosts for which an earlier DNS-01 validation must not count.
        self.denied_hosts = []

    @contextlib.asynccontextmanager
    async def connect(self):
        session = {}

        async def call(method, **arguments):
            await asyncio.sleep(0.1)
            self.calls.append(method)
            if method in self.errors:
                raise self.errors[method]
            result = getattr(self, method.replace(".", "_"))(session, **arguments)
            if method in self.held:
                await self.held[method].wait()
            return result

        self.sessions += 1
        self.most_sessions = max(self.most_sessions, self.sessions)
        try:
            yield call
        finally:
            self.sessions -= 1

    async def resolve(self, host):
        return self.addresses.get(host, ())

    def open(self, session, directory, ca_file):
        return int(time.time())

    def sign_in(self, session, key, **more):
        self.accounts.add(key)

    def order(self, session, hosts, replaces):
        self.orders.append(hosts)
        return str(len(self.orders))

    def challenges(self, session, url, hosts, dns_hosts, denied_hosts):
        self.denied_hosts = denied_hosts
        session.update(url=url, hosts=() if url in self.chains else hosts, dns_hosts=dns_hosts)
        return [
            (host, f"token{url}", f"{host}/{url}" if host in dns_hosts else f"answer{url}")
            for host in session["hosts"]
        ]

    def dns_locate(self, session, zone, host):
        return f"_acme-challenge.{host.removeprefix('*.')}"

    def dns_add(self, session, zone, name, value):
        if zone["options"]["auth-token"] != "right":
            raise AcmeError("its API answers 403 Forbidden", is_over=True)
        if zone["provider"] == "duckdns":
            self.txt.clear()
        self.txt.add((name, value))

    def dns_check(self, session, zone, name, value):
        return self.lagging

    def dns_remove(self, session, zone, name, value):
        self.txt.discard((name, value))

    def validate(self, session, later):
        hosts = [host for host in session["hosts"] if host not in later]
        session["hosts"] = later

        def is_answered(host):
            if host in session["dns_hosts"]:
                record = self.dns_locate(session, None, host), f"{host}/{session['url']}"
                return record in self.txt and not self.lagging
            served = self.agent.hosts.get((self.front, host, False))
            first = served and served.rules[0]
            wanted = f"/.well-known/acme-challenge/token{session['url']}", f"answer{session['url']}"
            return first and (first.path.value, first.answer.text) == wanted and host not in self.broken

        if failed := [host for host in hosts if not is_answered(host)]:
            self.failures += failed
            raise AcmeError(
                "the validation has failed", 200, 0, True, dict.fromkeys(failed, "Connection refused")
            )

    def finish(self, session, key, hosts):
        name, now = x509.Name.from_rfc4514_string("CN=test"), int(time.time())
        begin, end = (
            datetime.fromtimestamp(each, UTC).replace(tzinfo=None) for each in (now, now + self.life)
        )
        public = load_private(key.encode()).public_key()
        builder = x509.CertificateBuilder(name, name, public, int(session["url"]), begin, end)
        builder = builder.add_extension(x509.SubjectAlternativeName(map(x509.DNSName, hosts)), critical=False)
        chain = builder.sign(self.key, hashes.SHA256()).public_bytes(Encoding.PEM).decode()
        return self.chains.setdefault(session["url"], chain)

    def window(self, session, id):
        return self.windows.pop("next", None), 60
