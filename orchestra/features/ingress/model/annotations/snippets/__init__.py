"""Translates the snippets of nginx's configuration in ingress-nginx's annotations into typed scripts.

The proxy is HAProxy, so it cannot run a snippet. Instead, each directive is translated into a part of a
`Script` (see `routes_v1.proto`). A directive that has no exact translation raises `syntax.SnippetError`, and
the Ingress is refused.

`reading` is the entry point. `syntax` parses the text, and `blocks` translates the result. It uses `steps`
for the directives that run in order, such as `if` and `rewrite`, `header_edits` for headers, `compression`
for `gzip`, and `directives` for the tables of all others. `scope` has a snippet's variables and limits.
"""
