"""Finds the server and the namespace of a command in its flags, else its variables, else its file."""

import os
from collections.abc import Mapping
from typing import Any, NamedTuple

from orchestra.base import service_account_files
from orchestra.base.errors import UsageError
from orchestra.client.contexts import Config, Context, load_config
from orchestra.client.credentials import (
    DEFAULT_SERVER,
    Credentials,
    credentials_of_context,
    find_credentials,
    pod_file,
)

DEFAULT_NAMESPACE = "default"


class Settings(NamedTuple):
    """The server and the namespace of one command.

    namespace_given: it comes from -n, so manifests must not name another one. server_named: False for the
    default address, where `orchestra up` and `orchestra master` listen.
    """

    server: str
    namespace: str
    namespace_given: bool = False
    server_named: bool = True


def with_context(config: Config, name: str, server: str | None, namespace: str | None) -> Config:
    """The configuration with a context added or changed; None keeps a value."""
    before = config.contexts.get(name, Context())
    changed = before._replace(
        server=before.server if server is None else server,
        namespace=before.namespace if namespace is None else namespace,
    )
    return config._replace(contexts={**config.contexts, name: changed})


def settle(
    *, server: str = "", namespace: str = "", context: str = "", environment: Mapping[str, str] = os.environ
) -> Settings:
    """The settings of one command: flags, else the environment, else the file's context, else the defaults.

    Raises: UsageError for an unknown context.
    """
    config = load_config(environment)
    wanted = context or config.current
    if wanted and wanted not in config.contexts:
        known = ", ".join(config.contexts) or "none"
        raise UsageError(f'context "{wanted}" does not exist in {config.path} (it has: {known})')
    chosen = config.contexts.get(wanted, Context())
    from_environment = "" if context else environment.get("ORCHESTRA_SERVER", "")
    named = server or from_environment or chosen.server or pod_file(service_account_files.SERVER, environment)
    return Settings(
        named or DEFAULT_SERVER,
        namespace
        or chosen.namespace
        or pod_file(service_account_files.NAMESPACE, environment)
        or DEFAULT_NAMESPACE,
        bool(namespace),
        bool(named),
    )


def credentials_of(options: Any, server: str) -> Credentials:
    """The credentials that a client finds, unless flags name others. Raises: OrchestraError."""
    found = (
        credentials_of_context(load_config().contexts[options.context])
        if options.context
        else find_credentials(server)
    )
    return with_flags(found, options)._replace(
        as_user=getattr(options, "as"), as_groups=tuple(options.as_group)
    )


def with_flags(credentials: Credentials, options: Any) -> Credentials:
    """Returns the credentials with what the flags replace. An unusable file raises OrchestraError."""
    return credentials.overridden(
        options.certificate_authority, options.client_certificate, options.client_key, options.token
    )
