"""Restores the usual spelling of header names in the HTTP/1 messages that the ingress proxy sends.

nginx forwards a header's name as it has received it, and some devices and small servers compare names with
their case. HAProxy converts all names to lower case. It can only look up another spelling in a table, which
this module makes. A name that is not in the table stays in lower case.

The look-ups take about a tenth of HAProxy's instructions for a small request. So they are turned on only for
the routes that ask for them (see `../policies/transport.py`).
"""

import re
from collections.abc import Iterable
from typing import Final

from orchestra_agent.features.ingress.haproxy.escaping import HEADER_NAME
from orchestra_agent.features.ingress.haproxy.spec import Resource, section

_FILE: Final = "header-names.txt"
# Finds the names of the headers that a backend's directives set.
_SET_HEADER: Final = re.compile(
    rf"^ *http-\S+ (?:set|add)-header ({HEADER_NAME.pattern}) ", re.ASCII | re.MULTILINE
)
# The fields of IANA's registry that are in use, and the common ones of browsers, proxies and applications.
_USUAL_SPELLINGS: Final = """
    Accept Accept-CH Accept-Charset Accept-Encoding Accept-Language Accept-Patch Accept-Post Accept-Ranges
    Age Access-Control-Allow-Credentials Access-Control-Allow-Headers Access-Control-Allow-Methods
    Access-Control-Allow-Origin Access-Control-Allow-Private-Network Access-Control-Expose-Headers
    Access-Control-Max-Age Access-Control-Request-Headers Access-Control-Request-Method Allow Alt-Svc
    Alt-Used Authentication-Info Authorization Cache-Control Cache-Status CDN-Cache-Control CDN-Loop
    Clear-Site-Data Connection Content-Description Content-Digest Content-Disposition Content-Encoding
    Content-ID Content-Language Content-Length Content-Location Content-MD5 Content-Range
    Content-Security-Policy Content-Security-Policy-Report-Only Content-Transfer-Encoding Content-Type
    Cookie Cross-Origin-Embedder-Policy Cross-Origin-Opener-Policy Cross-Origin-Resource-Policy Date
    Deprecation Digest DNT DPoP Early-Data ETag Expect Expires Feature-Policy Forwarded From Host
    Idempotency-Key If-Match If-Modified-Since If-None-Match If-Range If-Unmodified-Since Keep-Alive
    Last-Event-ID Last-Modified Link Location Max-Forwards MIME-Version NEL Origin Origin-Agent-Cluster P3P
    Permissions-Policy Pragma Prefer Preference-Applied Priority Proxy-Authenticate Proxy-Authorization
    Proxy-Connection Purpose Range RateLimit-Limit RateLimit-Remaining RateLimit-Reset Referer
    Referrer-Policy Refresh Report-To Retry-After Save-Data Sec-Fetch-Dest Sec-Fetch-Mode Sec-Fetch-Site
    Sec-Fetch-User Sec-GPC Sec-Purpose Sec-WebSocket-Accept Sec-WebSocket-Extensions Sec-WebSocket-Key
    Sec-WebSocket-Protocol Sec-WebSocket-Version Server Server-Timing Service-Worker Service-Worker-Allowed
    Set-Cookie Signature Signature-Input Slug SOAPAction Strict-Transport-Security Sunset Surrogate-Control
    TE Timing-Allow-Origin Trailer Transfer-Encoding Upgrade Upgrade-Insecure-Requests User-Agent Vary Via
    Want-Digest Warning WWW-Authenticate

    Brief DASL DAV Depth Destination If Lock-Token MS-Author-Via Overwrite Schedule-Reply Schedule-Tag
    Timeout Translate OC-Checksum OC-ETag OC-FileId OC-Total-Length OCS-APIRequest X-Expected-Entity-Length
    X-OC-Mtime Tus-Extension Tus-Max-Size Tus-Resumable Tus-Version Upload-Length Upload-Metadata
    Upload-Offset Docker-Content-Digest Docker-Distribution-Api-Version Docker-Upload-UUID Git-Protocol
    Icy-MetaData Impersonate-Group Impersonate-User HX-Current-URL HX-Redirect HX-Request HX-Target
    HX-Trigger

    CF-Connecting-IP CF-IPCountry CF-Ray CF-Visitor Remote-Email Remote-Groups Remote-Name Remote-User
    True-Client-IP X-Auth-Request-Access-Token X-Auth-Request-Email X-Auth-Request-Groups
    X-Auth-Request-Preferred-Username X-Auth-Request-Redirect X-Auth-Request-User X-Client-IP
    X-Forwarded-Email X-Forwarded-For X-Forwarded-Groups X-Forwarded-Host X-Forwarded-Method
    X-Forwarded-Port X-Forwarded-Prefix X-Forwarded-Proto X-Forwarded-Scheme X-Forwarded-Server
    X-Forwarded-Ssl X-Forwarded-Uri X-Forwarded-User X-Original-Forwarded-For X-Original-Forwarded-Host
    X-Original-Method X-Original-URI X-Original-URL X-Real-IP X-Remote-User X-Request-ID X-Scheme
    X-Script-Name X-Sent-From X-WEBAUTH-USER X-Code X-Format X-Ingress-Name X-Namespace X-Service-Name
    X-Service-Port

    X-Access-Token X-Amz-Content-Sha256 X-Amz-Date X-Amz-Security-Token X-Api-Key X-Auth-Token X-B3-Sampled
    X-B3-SpanId X-B3-TraceId X-Cache X-Content-Type-Options X-Correlation-ID X-CSRF-Token X-CSRFToken
    X-DNS-Prefetch-Control X-Download-Options X-Emby-Authorization X-Emby-Token X-Frame-Options
    X-Gitea-Event X-Gitea-Signature X-GitHub-Delivery X-GitHub-Event X-Gitlab-Event X-Gitlab-Token
    X-HTTP-Method-Override X-Hub-Signature X-Hub-Signature-256 X-Permitted-Cross-Domain-Policies
    X-Plex-Token X-Powered-By X-RateLimit-Limit X-RateLimit-Remaining X-RateLimit-Reset X-Requested-With
    X-Robots-Tag X-Scope-OrgID X-Slack-Request-Timestamp X-Slack-Signature X-Total-Count
    X-Transmission-Session-Id X-UA-Compatible X-Vault-Token X-XSRF-TOKEN X-XSS-Protection Stripe-Signature
"""


def spelling_resources(backend_texts: Iterable[str], chosen_names: Iterable[str]) -> list[Resource]:
    """Returns the table's file, and the global setting that loads it.

    `backend_texts` are the backends' directives, and `chosen_names` are from the cluster's settings. There is
    one spelling per name for all routes, so a routing rule cannot change that of a well-known name.
    """
    mentioned = sorted({name for text in set(backend_texts) for name in _SET_HEADER.findall(text)})
    # A later spelling replaces an earlier one.
    names = [*(name for name in mentioned if not name.islower()), *_USUAL_SPELLINGS.split(), *chosen_names]
    spellings = {name.lower(): name for name in names if HEADER_NAME.fullmatch(name)}
    table = "".join(f"{lower} {name}\n" for lower, name in spellings.items() if lower != name)
    loading = section([f"h1-case-adjust-file {_FILE}"])
    return [Resource("file", _FILE, table), Resource("global", _FILE, loading)]
