"""Writes the records of DNS-01 challenges through the API of Amazon Route 53.

dns-lexicon's provider needs boto3, whose 18 MB every node would have to download for the three requests
below.
Source: https://docs.aws.amazon.com/Route53/latest/APIReference/
"""

import hashlib
from collections.abc import Mapping, Sequence
from typing import Final
from urllib.parse import urlencode
from xml.etree import ElementTree
from xml.sax.saxutils import escape

import requests
from aws_request_signer import AwsRequestSigner

from orchestra.features.ingress.control.certificates.dns01.contract import REQUEST_SECONDS, TTL, Refused

_ENDPOINT: Final = "https://route53.amazonaws.com"
_VERSION: Final = "2013-04-01"
# Route 53 is a global service, whose requests are signed for this region.
_REGION: Final = "us-east-1"


def _change(action: str, name: str, ttl: str, values: Sequence[str]) -> str:
    """Returns the XML that creates or deletes all TXT records of a name, or "" if there are no values."""
    if not values:
        return ""
    records = "".join(f"<ResourceRecord><Value>{escape(each)}</Value></ResourceRecord>" for each in values)
    return (
        f"<Change><Action>{action}</Action><ResourceRecordSet><Name>{escape(name)}.</Name><Type>TXT</Type>"
        f"<TTL>{escape(ttl)}</TTL><ResourceRecords>{records}</ResourceRecords></ResourceRecordSet></Change>"
    )


class Route53Provider:
    """A `contract.Provider` for a public hosted zone."""

    def __init__(self, zone: str, options: Mapping[str, str]) -> None:
        self._endpoint = options.get("endpoint", _ENDPOINT).rstrip("/")
        self._signer = AwsRequestSigner(
            _REGION, options["access-key-id"], options["secret-access-key"], "route53"
        )
        zone_id = options.get("zone-id") or self._find_zone_id(zone)
        self._records_path = f"hostedzone/{zone_id.rpartition('/')[2]}/rrset"

    def add(self, name: str, value: str) -> None:
        """Adds a TXT record."""
        ttl, values = self._read(name)
        if f'"{value}"' not in values:
            self._replace(name, ttl, values, [*values, f'"{value}"'])

    def remove(self, name: str, value: str) -> None:
        """Removes a TXT record."""
        ttl, values = self._read(name)
        if f'"{value}"' in values:
            self._replace(name, ttl, values, [each for each in values if each != f'"{value}"'])

    def _find_zone_id(self, zone: str) -> str:
        found = self._request("GET", f"hostedzonesbyname?{urlencode({'dnsname': zone})}")
        for each in found.iterfind(".//{*}HostedZone"):
            # With split-horizon DNS, a private zone has the same name as the public one.
            if each.findtext("{*}Name") == f"{zone}." and each.findtext(".//{*}PrivateZone") != "true":
                return each.findtext("{*}Id", "")
        raise Refused("the account has no public hosted zone of this name")

    def _read(self, name: str) -> tuple[str, list[str]]:
        """Returns the TTL and the quoted values of a name's TXT records."""
        query = urlencode({"name": f"{name}.", "type": "TXT", "maxitems": 1})
        # The listing starts at the name, so it has the next records of the zone if the name has none.
        for each in self._request("GET", f"{self._records_path}?{query}").iterfind(".//{*}ResourceRecordSet"):
            if (each.findtext("{*}Name"), each.findtext("{*}Type")) == (f"{name}.", "TXT"):
                return each.findtext("{*}TTL", ""), [it.text or "" for it in each.iterfind(".//{*}Value")]
        return str(TTL), []

    def _replace(self, name: str, ttl: str, old: Sequence[str], new: Sequence[str]) -> None:
        """Replaces a name's values atomically. It fails if another client has changed them meanwhile."""
        changes = _change("DELETE", name, ttl, old) + _change("CREATE", name, ttl, new)
        body = (
            f'<ChangeResourceRecordSetsRequest xmlns="{_ENDPOINT}/doc/{_VERSION}/">'
            f"<ChangeBatch><Changes>{changes}</Changes></ChangeBatch></ChangeResourceRecordSetsRequest>"
        )
        self._request("POST", f"{self._records_path}/", body.encode())

    def _request(self, method: str, path: str, body: bytes = b"") -> ElementTree.Element:
        url = f"{self._endpoint}/{_VERSION}/{path}"
        headers = self._signer.sign_with_headers(method, url, content_hash=hashlib.sha256(body).hexdigest())
        response = requests.request(method, url, data=body, headers=headers, timeout=REQUEST_SECONDS)
        if 400 <= response.status_code < 500 and b"<Code>" in response.content:
            # The error's message is left out, because it names the account, and tenants read this text.
            code = ElementTree.fromstring(response.content).findtext(".//{*}Code")
            raise Refused(f"its API answers {response.status_code} {code}")
        response.raise_for_status()
        return ElementTree.fromstring(response.content)
