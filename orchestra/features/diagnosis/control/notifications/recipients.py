"""Addresses a service's recipients one at a time, because Apprise reports only one result for all of them."""

from collections.abc import Iterator
from typing import Final

import apprise
from apprise.plugins.home_assistant import NotifyHomeAssistant
from apprise.plugins.matrix import NotifyMatrix
from apprise.plugins.telegram import NotifyTelegram

# The attributes in which the supported services keep their recipients.
_LISTS: Final = ("channels", "devices", "groups", "rooms", "targets", "topics", "users")


class Recipients:
    def __init__(self, service: apprise.NotifyBase) -> None:
        from apprise.plugins.email import NotifyEmail

        self._service = service
        if isinstance(service, NotifyEmail):
            # Apprise would send these a copy for each other recipient, and count their refusal against it.
            copied = (service.cc | service.bcc) - {address for _, address in service.targets}
            service.targets += [(service.names[address], address) for address in sorted(copied)]
            service.cc.clear()
            service.bcc.clear()
            # Apprise would pause for a second after each mail.
            service.request_rate_per_sec = 0
        elif isinstance(service, NotifyHomeAssistant) and len(service) > 1:
            service.targets = [
                (domain, action, one)
                for domain, action, entities in service.targets
                for one in [[each] for each in entities] or [[]]
            ]
        # A Matrix webhook ignores its rooms. Otherwise, a service's length is its number of requests.
        is_single = len(service) == 1 or (isinstance(service, NotifyMatrix) and service.mode != "off")
        lists = () if is_single else _LISTS
        self._entries = [(name, each) for name in lists for each in getattr(service, name, ())]

    def masked_names(self) -> list[str]:
        """Returns a name for each recipient, such as `b...b@example.org`. A topic or a key is a secret."""
        return [self._masked(each) for _, each in self._entries] or [""]

    def _masked(self, recipient: object) -> str:
        if isinstance(recipient, tuple):
            recipient = recipient[0 if isinstance(self._service, NotifyTelegram) else 1]
        name, at, domain = str(recipient).lstrip("@#!+-").partition("@")
        return f"{name[:1]}...{name[-1:]}{at}{domain}"

    def select_each(self) -> Iterator[int]:
        """Makes each recipient in turn the service's only one, and yields its index."""
        if not self._entries:
            yield 0
        for index, (chosen, recipient) in enumerate(self._entries):
            for name in {name for name, _ in self._entries}:
                setattr(self._service, name, [recipient] if name == chosen else [])
            yield index
