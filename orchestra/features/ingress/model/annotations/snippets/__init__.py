"""Translates the snippets of nginx's configuration in ingress-nginx's annotations into typed scripts.

The proxy is HAProxy, so it cannot run a snippet. Instead, each directive is translated into a part of a
`Script` (see `routes_v1.proto`). A directive that has no exact translation raises `syntax.SnippetError`, and
the Ingress is refused. Start at `reading.py`.
"""
