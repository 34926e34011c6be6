"""Compiles scripts, the short programs in routes that replace nginx's snippets, into HAProxy's rules.

`routes_v1.proto` defines `Script` and `HostScript`. HAProxy has no nested conditions, so a script becomes a
flat list of rules, whose conditions test the variables that earlier rules have set.

The package is imported only when a route has a script.
"""
