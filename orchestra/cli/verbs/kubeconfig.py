"""Implements `orchestra config kubeconfig`, which writes a kubeconfig for kubectl, helm and k9s."""

import os

from orchestra.base.addresses import is_loopback
from orchestra.base.errors import UsageError
from orchestra.cli.kubeconfig.entries import build_entries, default_name
from orchestra.cli.kubeconfig.files import Origin, merge_into, with_entries
from orchestra.cli.kubeconfig.locations import default_path
from orchestra.cli.session import Session
from orchestra.cli.standard_output import make_private
from orchestra.cli.verbs.master_addresses import reachable_master_addresses
from orchestra.client.contexts import Context, load_config
from orchestra.client.credentials import DEFAULT_SERVER
from orchestra.objects.syntax.yaml_writer import yaml_text


async def write_kubeconfig(session: Session) -> int:
    """Merges the cluster's entries into the kubeconfig file, or prints them with `--kubeconfig=-`."""
    session.reject_arguments()
    options = session.options
    credentials = session.credentials
    settings = session.settings
    if credentials.as_user or credentials.as_groups:
        raise UsageError("a kubeconfig has your own credentials: give --as to kubectl")
    masters = await reachable_master_addresses(session)
    first_server = settings.server.partition(",")[0]
    # This is a context of Orchestra's own configuration file, not of a kubeconfig.
    context_name, context = _context_in_use(session)
    name = options.name or (f"orchestra-{context_name}" if context_name else default_name(first_server))
    # `origin` is saved in the kubeconfig. If the user later deletes and recreates the cluster, Orchestra uses
    # it to recognize the old entries and to give them new credentials.
    origin = Origin(
        local_master=first_server if is_loopback(first_server) else "",
        context=context_name if context.token and context.token == credentials.token else "",
        direct=options.direct,
        masters=tuple(masters) if options.master else (),
    )
    built = await build_entries(session.client, credentials, masters, name, origin, session.warn)
    namespace = settings.namespace if settings.is_namespace_explicit else context.namespace
    entries = built.entries._replace(namespace=namespace)
    if options.kubeconfig == "-":
        make_private(session.out)
        # None stands for an empty kubeconfig.
        session.write(yaml_text(with_entries(None, entries)))
        if built.needs_forwarder:
            session.warn_all(built.notes)
        return 0
    path = options.kubeconfig or default_path(os.environ)
    remarks = merge_into(path, entries, overwrite=options.overwrite)
    as_user = f', as the user "{built.user}"' if built.user else ""
    for line in (f'Context "{name}" is in use in {path}{as_user}.', *built.notes, *remarks):
        session.print_line(line)
    return 0


def _context_in_use(session: Session) -> tuple[str, Context]:
    """Returns the name and the content of Orchestra's current context, if it names this command's server.

    Otherwise it returns "" and an empty context.
    """
    config = load_config()
    name = session.options.context or config.current
    context = config.contexts.get(name)
    if context is not None and (context.server or DEFAULT_SERVER) == session.settings.server:
        return name, context
    return "", Context()
