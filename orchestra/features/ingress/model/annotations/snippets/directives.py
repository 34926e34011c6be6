"""Tables of the nginx directives that do not become a part of a script.

Such a directive has no effect, is the same as an annotation, or refuses the Ingress.
docs/how-to/ingress-traffic.md summarizes the tables.
"""

import re
from typing import Final

from orchestra.features.ingress.model.annotations.snippets.syntax import Directive

# Without these directives, clients and backends get the same content. They tune nginx's logs, buffers,
# connections, cache and compression. `compression.py` translates the main directives for gzip outside an
# `if`.
_NO_EFFECT: Final = re.compile(
    r"server_tokens|access_log|error_log|log_not_found|log_subrequest|log_format|rewrite_log"
    r"|uninitialized_variable_warn|sendfile|tcp_nodelay|tcp_nopush|chunked_transfer_encoding"
    r"|keepalive_(timeout|requests|time)|(proxy|grpc)_socket_keepalive|reset_timedout_connection|send_timeout"
    r"|client_(body|header)_(buffer_size|timeout)|http2_max_(field|header)_size|http2_push_preload"
    r"|proxy_(buffering|buffers|busy_buffers_size|max_temp_file_size|temp_file_write_size)"
    r"|proxy_headers_hash_(max|bucket)_size|proxy_ssl_session_reuse"
    r"|proxy_cache(_\w+)?|proxy_no_cache|proxy_ignore_headers|gzip(_\w+)?|brotli(_\w+)?|resolver(_timeout)?"
)
_RESTRICTING: Final = frozenset(
    ("allow", "deny", "return", "rewrite", "set", "auth_basic", "auth_request", "internal")
)
# With this value, a directive asks for what the proxy does anyway.
_DEFAULT_VALUES: Final = {
    "autoindex": "off",
    "modsecurity": "off",
    "merge_slashes": "on",
    "proxy_intercept_errors": "off",
    "proxy_pass_request_body": "on",
    "proxy_pass_request_headers": "on",
    "proxy_redirect": "off",
    "proxy_ssl_verify": "off",
    "underscores_in_headers": "on",
}

# The directives whose value is that of an annotation, with the annotation's name.
AS_ANNOTATION: Final = {
    "client_max_body_size": "proxy-body-size",
    "grpc_buffer_size": "proxy-buffer-size",
    "large_client_header_buffers": "proxy-buffer-size",
    "proxy_buffer_size": "proxy-buffer-size",
    "proxy_cookie_domain": "proxy-cookie-domain",
    "proxy_cookie_path": "proxy-cookie-path",
    "proxy_http_version": "proxy-http-version",
    "proxy_request_buffering": "proxy-request-buffering",
    **{
        f"{protocol}_{phase}_timeout": f"proxy-{phase}-timeout"
        for protocol in ("proxy", "grpc")
        for phase in ("connect", "read", "send")
    },
}

# What to do in place of a directive, by a pattern for its name.
_ALTERNATIVES: Final = {
    "(proxy|grpc|fastcgi|uwsgi)_pass": "Give the path an Ingress of its own, with its own annotations",
    "root|alias|index|try_files|autoindex|internal": "The proxy serves no files. Use a web server for them",
    "error_page|proxy_intercept_errors": "Use the annotations custom-http-errors and default-backend",
    r"subs?_filter\w*|add_(before|after)_body|charset": "Let the application change the body",
    r"auth_basic\w*": "Use the annotations auth-type and auth-secret",
    "auth_request": "Use the annotation auth-url",
    "satisfy": "Use the annotation satisfy",
    "limit_except": "Use `if ($request_method !~ ^(GET|HEAD)$) { return 403; }`",
    r"limit_(req|conn|rate)\w*": "Use the annotations limit-rps, limit-connections and limit-rate",
    r"proxy_ssl_\w+": "Use the annotations that begin with proxy-ssl-",
    r"ssl_\w+": "Use the annotations auth-tls-secret and ssl-ciphers, or the global settings for TLS",
    r"proxy_next_upstream\w*": "Use the annotation proxy-next-upstream",
    "proxy_redirect": "Use the annotations proxy-redirect-from and proxy-redirect-to",
    "proxy_cookie_flags": "Let the application set the attributes of its cookies",
    r"set_real_ip_from|real_ip_\w+": "Use the global settings proxy-real-ip-cidr and use-forwarded-headers",
    r"mirror\w*": "Use the annotation mirror-target",
    "server_name": "Use the annotation server-alias",
    "map|geo|split_clients": "Use `set` and `if` in the Ingress's own snippet",
    r"modsecurity\w*": "Run a web application firewall as a proxy in front of the application",
    "include": "Copy the file's directives into the snippet",
}


def has_no_effect(directive: Directive) -> bool:
    """Whether the proxy can skip a directive, because no request would be handled differently.

    Raises: SnippetError.
    """
    if not _NO_EFFECT.fullmatch(directive.name):
        return list(directive.arguments) == [_DEFAULT_VALUES.get(directive.name)]
    # Without its semicolon, the directive would swallow the next one, which may restrict access.
    if not _RESTRICTING.isdisjoint(directive.arguments):
        raise directive.error("A semicolon is missing")
    return True


def why_unsupported(directive: Directive) -> str:
    """Returns the reason and an alternative for a directive that has no translation."""
    alternative = next(
        (text for pattern, text in _ALTERNATIVES.items() if re.fullmatch(pattern, directive.name)),
        "Remove it, or run an nginx with this directive in front of the application",
    )
    return f"Orchestra has no translation for this directive. {alternative}"
