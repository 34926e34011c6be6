"""Compiles a routing rule's rewrites, and its redirect to a template, into directives of its HAProxy backend.

A rewrite applies if its pattern matches the decoded path. Its groups are taken from the path as the client
has encoded it, so that `/a/(.*)` captures `x%2Cy` from `/a/x%2Cy`. Only if the pattern does not match that
form are they taken from the decoded path, and encoded again.

The directives use these variables of HAProxy:

    txn.sent       the text that the current rewrite searches, as the client has encoded it
    txn.rewrite    the number of the last rewrite that has matched
    txn.as_sent    the number of the last rewrite that has matched txn.sent
    txn.rewritten  set once a rewrite with `is_last` has matched
    txn.g_N        group N of the current rewrite, or the text before or after its match
    txn.query      the request's query, with the separator that appends it to the replacement
"""

from typing import Final
from urllib.parse import quote

from orchestra.features.ingress.model.route_templates import GROUP_VARIABLES, template_parts
from orchestra.pb import routes_v1_pb2 as routes
from orchestra_agent.features.ingress.haproxy.escaping import (
    UnservableRule,
    anchored_pattern,
    changeable_header,
    checked_header_text,
    escape_format,
    escape_word,
)
from orchestra_agent.features.ingress.haproxy.paths import DOT_SEGMENT, MERGED_PATH, regsub
from orchestra_agent.features.ingress.haproxy.policies.builder import BackendBuilder, Phase

REDIRECT_STATUSES: Final = (301, 302, 303, 307, 308)
# Each rewrite matches its pattern several times, so their number is limited.
_REWRITES_MAX: Final = 32
# The longest text that patterns are searched in. The time of a search can grow with the square of its length.
_SEARCHED_BYTES_MAX: Final = 8192
# The characters that keep their meaning in the literal text of a replacement. All others are percent-encoded.
_URL_CHARACTERS: Final = "/%:@!$&'()*+,;=?[]"
_INVALID_IN_TARGET: Final = escape_word(r"[\x00-\x20\x7f#]")


def add(builder: BackendBuilder) -> None:
    """Adds the directives, if the rule needs any. Raises: UnservableRule."""
    rewrites = list(builder.rule.rewrites)
    if len(rewrites) > _REWRITES_MAX:
        raise UnservableRule(f"a rule has more than {_REWRITES_MAX} rewrites")
    for number, rewrite in enumerate(rewrites, 1):
        is_skippable = any(each.is_last for each in rewrites[: number - 1])
        lines = _RewriteCompiler(builder, rewrite, number).lines(is_skippable=is_skippable)
        builder.add(Phase.REWRITES, *lines)


def location_lines(builder: BackendBuilder) -> list[str]:
    """Returns the directives for a redirect with a `location`. Raises: UnservableRule."""
    rule = builder.rule
    rewrite = routes.Rewrite(
        replacement=rule.redirect.location, drops_query=True, redirect_status=rule.redirect.status or 302
    )
    has_groups = any(part.variable in GROUP_VARIABLES for part in template_parts(rewrite.replacement))
    if has_groups and rule.path.type == routes.Match.PATTERN:
        rewrite.pattern = f"^(?:{rule.path.value})$"
    return _RewriteCompiler(builder, rewrite, number=0).lines(is_skippable=False)


class _RewriteCompiler:
    def __init__(self, builder: BackendBuilder, rewrite: routes.Rewrite, number: int) -> None:
        self._builder = builder
        self._rewrite = rewrite
        self._number = number
        # The condition that the rewrite has matched.
        self._if_matched = f"if {{ var(txn.rewrite) -m int {number} }}"
        # The groups that its templates use. The dictionary serves as an ordered set.
        self._groups: dict[str, None] = {}

    def lines(self, *, is_skippable: bool) -> list[str]:
        """Returns the directives. `is_skippable` means that an earlier rewrite may have been the last."""
        rewrite = self._rewrite
        actions = [
            f"set-header {changeable_header(header.name)} {self._word(header.value)}"
            for header in rewrite.request_headers
        ]
        if rewrite.replacement or rewrite.keeps_unmatched:
            actions += self._replacing_actions()
        if rewrite.is_last:
            actions.append("set-var(txn.rewritten) bool(true)")
        lines = self._matching_lines(is_skippable=is_skippable)
        lines += (f"http-request {action} {self._if_matched}" for action in actions)
        if not rewrite.redirect_status:
            # Groups and variables may have put anything into the new path.
            for test in (f"path -m reg {DOT_SEGMENT}", f"pathq -m reg {_INVALID_IN_TARGET}"):
                lines.append(f"http-request deny deny_status 400 {self._if_matched} {{ {test} }}")
        return lines

    def _matching_lines(self, *, is_skippable: bool) -> list[str]:
        """Returns the directives that decide whether the rewrite applies, and that store its groups."""
        rewrite = self._rewrite
        conditions = ["!{ var(txn.rewritten) -m found }"] if is_skippable else []
        marking = f"http-request set-var(txn.rewrite) int({self._number})"
        if not rewrite.pattern:
            return [" ".join([marking, "if", *conditions]) if conditions else marking]
        whole = anchored_pattern(rf"(?s:.*?)(?:{rewrite.pattern}\E)(?s:.*)")
        sent = "path" if rewrite.keeps_unmatched else MERGED_PATH
        decoded = f"{MERGED_PATH},url_dec"
        conditions.append(f"{{ {escape_word(decoded)} -m reg -- {escape_word(whole)} }}")
        lines = [
            f"http-request set-var(txn.sent) {escape_word(sent)}",
            f"http-request return status 414 if {{ var(txn.sent),length gt {_SEARCHED_BYTES_MAX} }}",
            f"{marking} if {' '.join(conditions)}",
        ]
        if self._groups:
            lines.append(
                f"http-request set-var(txn.as_sent) int({self._number}) {self._if_matched}"
                f" {{ var(txn.sent) -m reg -- {escape_word(whole)} }}"
            )
        as_sent = f"{{ var(txn.as_sent) -m int {self._number} }}"
        for group in self._groups:
            extraction = self._extraction(group, whole)
            encoded_again = f"{decoded},{extraction},url_enc,regsub(%2F,/,g)"
            assignment = f"http-request set-var(txn.g_{group})"
            lines.append(f"{assignment} {escape_word(f'var(txn.sent),{extraction}')} if {as_sent}")
            lines.append(f"{assignment} {escape_word(encoded_again)} {self._if_matched} !{as_sent}")
        return lines

    def _extraction(self, group: str, whole: str) -> str:
        """Returns the converter that reduces the searched text to a group, or to what precedes or follows."""
        pattern = self._rewrite.pattern
        if group == "before":
            # \K keeps the text before it out of the match, which is then removed.
            return regsub(anchored_pattern(rf"(?s:.*?)\K(?:{pattern}\E)(?s:.*)"), "")
        if group == "after":
            return regsub(anchored_pattern(rf"(?s:.*?)(?:{pattern}\E)").removesuffix(r"\z"), "")
        return regsub(whole, f"\\{group}")

    def _replacing_actions(self) -> list[str]:
        """Returns the actions that change the request's path and query, or that redirect it."""
        rewrite = self._rewrite
        target = self._word(rewrite.replacement, is_url=True)
        if rewrite.keeps_unmatched:
            target = self._group("before") + target + self._group("after")
        actions = []
        if not rewrite.drops_query:
            separator = "&" if "?" in rewrite.replacement else "?"
            actions.append("unset-var(txn.query)")
            actions.append(f"set-var(txn.query) {escape_word('query,' + regsub('^(?=.)', separator))}")
            target += "%[var(txn.query)]"
        if not rewrite.redirect_status:
            # Without a slash at its start, the path would become a part of the host name in an HTTP/2
            # request.
            return [*actions, f"set-pathq /{target}", "set-path %[path,regsub(^/+,/)]"]
        if rewrite.redirect_status not in REDIRECT_STATUSES:
            raise UnservableRule(f"a redirect cannot have the status {rewrite.redirect_status}")
        return [*actions, f"redirect code {rewrite.redirect_status} location {target or '/'}"]

    def _word(self, template: str, *, is_url: bool = False) -> str:
        """Returns a template as one escaped word in log-format syntax."""
        pieces = []
        is_in_query = False
        for text, variable in template_parts(checked_header_text(template)):
            if variable in GROUP_VARIABLES:
                pieces.append(self._group(variable, is_in_query=is_in_query))
            elif variable:
                pieces.append(self._builder.template(f"${{{variable}}}"))
            else:
                # Only a redirect can have a fragment.
                safe = _URL_CHARACTERS + ("#" if self._rewrite.redirect_status else "")
                pieces.append(escape_word(escape_format(quote(text, safe=safe) if is_url else text)))
                is_in_query |= is_url and "?" in text
        return "".join(pieces) or "%[str()]"

    def _group(self, group: str, *, is_in_query: bool = False) -> str:
        """Returns the log-format expression for a group. It is empty if there is no pattern."""
        if not self._rewrite.pattern:
            return ""
        self._groups[group] = None
        # A plus sign of the path would mean a space in a query.
        converter = escape_word("," + regsub(r"\+", "%2B", "g")) if is_in_query else ""
        return f"%[var(txn.g_{group}){converter}]"
