"""Translates a pattern with RE2's syntax into a program. The errors are worded like RE2's."""

import re
import sys
from dataclasses import dataclass, field
from typing import Final

from orchestra.objects.cel.automata.program import Anchor, CharacterGroup, Consume, Instruction, Jump, Mark

TOO_LARGE: Final = "pattern too large - compile failed"
# The most repetitions that `{n,m}` may ask for, also as the product of nested ones.
_REPETITIONS_MAX: Final = 1000
# Closing a group copies its instructions, so the depth multiplies the time.
_DEPTH_MAX: Final = 100

_NUMBER: Final = "0|[1-9][0-9]{0,8}"
_REPETITION: Final = re.compile(rf"(?:([*+?])|\{{({_NUMBER})(,({_NUMBER})?)?\}})(?P<lazy>\?)?")
_GROUP_START: Final = re.compile(
    r"\((?:\?P?<(?P<name>\w+)>|\?(?P<on>[imsU]*)(?:-(?P<off>[imsU]+))?(?P<end>[:)])|(?!\?))"
)
_QUOTATION: Final = re.compile(r"\\Q(.*?)(?:\\E|\Z)", re.DOTALL)
_ANCHOR: Final = re.compile(r"\\[AzbB]|[$^]")
_NAMED_GROUP: Final = re.compile(r"\\(?:([dswDSW])|([pP])(?:\{(\^?)([^}]*)\}|(.)))", re.DOTALL)
_POSIX_GROUP: Final = re.compile(r"\[:(\^?)(.{0,64}?):\]", re.DOTALL)
_RANGE_DASH: Final = re.compile(r"-(?=[^\]])")
_CHARACTER: Final = re.compile(
    r"""
      \\ (?P<octal> 0[0-7]{0,2} | [1-7][0-7]{1,2} )
    | \\x (?P<hex> [0-9A-Fa-f]{2} | \{[0-9A-Fa-f]+\} )
    | \\ (?P<control> [afnrtv] )
    | \\ [\x00-/:-@\[-`{-\x7f]
    | [^\\]
    """,
    re.VERBOSE,
)
_CONTROLS: Final = dict(zip("afnrtv", "\a\f\n\r\t\v", strict=True))
_ANCHORS: Final = {
    "^": Anchor.TEXT_START,
    "$": Anchor.TEXT_END,
    r"\A": Anchor.TEXT_START,
    r"\z": Anchor.TEXT_END,
    r"\b": Anchor.WORD_BOUNDARY,
    r"\B": Anchor.NO_WORD_BOUNDARY,
}
_MULTILINE_ANCHORS: Final = _ANCHORS | {"^": Anchor.LINE_START, "$": Anchor.LINE_END}
# Each pair of characters is the first and the last of a range.
_PERL_RANGES: Final = {"d": "09", "s": "\t\n\f\r  ", "w": "09AZ__az"}
_POSIX_RANGES: Final = {
    "alnum": "09AZaz",
    "alpha": "AZaz",
    "ascii": "\x00\x7f",
    "blank": "\t\t  ",
    "cntrl": "\x00\x1f\x7f\x7f",
    "digit": "09",
    "graph": "!~",
    "lower": "az",
    "print": " ~",
    "punct": "!/:@[`{~",
    "space": "\t\r  ",
    "upper": "AZ",
    "word": "09AZ__az",
    "xdigit": "09AFaf",
}
_CATEGORY: Final = re.compile("C[cfos]?|L[lmotu]?|M[cen]?|N[dlo]?|P[cdefios]?|S[ckmo]?|Z[lps]?")


class InvalidPattern(ValueError):
    """The message is "PROBLEM: PART OF THE PATTERN", or only the problem."""


@dataclass
class _Term:
    """A part of a pattern to which a repetition can apply."""

    program: list[Instruction]
    # The largest product of the counts of nested repetitions in it.
    repetitions: int = 1


@dataclass
class _OpenGroup:
    flags: frozenset[str]
    # It is None unless the group captures.
    mark: Mark | None = None
    alternatives: list[list[_Term]] = field(default_factory=lambda: [[]])


def translate(pattern: str, instructions_max: int, *, captures: bool = False) -> list[Instruction]:
    """Returns the program of a pattern. Only with `captures` do its matches have groups.

    Raises: InvalidPattern.
    """
    return _Parser(pattern, instructions_max, captures).parse()


class _Parser:
    def __init__(self, pattern: str, instructions_max: int, captures: bool) -> None:
        self._pattern = pattern
        self._position = 0
        self._instructions_left = instructions_max
        self._captures = captures
        self._capturing_groups = 0
        # The whole pattern, and the groups in it that are not closed yet.
        self._groups = [_OpenGroup(frozenset())]

    def parse(self) -> list[Instruction]:
        follows_repetition = False
        while self._position < len(self._pattern):
            repetition = self._take(_REPETITION)
            if repetition and follows_repetition:
                raise InvalidPattern(f"bad repetition operator: {repetition[0]}")
            follows_repetition = repetition is not None
            if repetition:
                self._repeat(repetition)
            else:
                self._parse_next()
        if len(self._groups) > 1:
            raise InvalidPattern("missing )")
        return self._close_group().program

    def _take(self, token: re.Pattern[str]) -> re.Match[str] | None:
        found = token.match(self._pattern, self._position)
        if found:
            self._position = found.end()
        return found

    def _take_text(self, text: str) -> bool:
        is_next = self._pattern.startswith(text, self._position)
        if is_next:
            self._position += len(text)
        return is_next

    def _count(self, instructions: int) -> None:
        self._instructions_left -= instructions
        if self._instructions_left < 0:
            raise InvalidPattern(TOO_LARGE)

    def _add(self, instruction: Instruction) -> None:
        self._count(1)
        self._groups[-1].alternatives[-1].append(_Term([instruction]))

    def _add_class(self, *groups: CharacterGroup, is_negated: bool = False) -> None:
        self._add(Consume(frozenset(groups), is_negated, ignores_case="i" in self._groups[-1].flags))

    def _add_literals(self, text: str) -> None:
        for each in text:
            self._add_class(CharacterGroup.of_ranges([(each, each)]))

    def _parse_next(self) -> None:
        flags = self._groups[-1].flags
        if self._pattern[self._position] == "(":
            self._open_group()
        elif self._take_text(")"):
            if len(self._groups) == 1:
                raise InvalidPattern("unexpected )")
            term = self._close_group()
            self._groups[-1].alternatives[-1].append(term)
        elif self._take_text("|"):
            self._count(2)
            self._groups[-1].alternatives.append([])
        elif self._take_text("["):
            self._parse_class()
        elif self._take_text("."):
            self._add_class(_of_pairs("" if "s" in flags else "\n\n"), is_negated=True)
        elif anchor := self._take(_ANCHOR):
            self._add((_MULTILINE_ANCHORS if "m" in flags else _ANCHORS)[anchor[0]])
        elif quotation := self._take(_QUOTATION):
            self._add_literals(quotation[1])
        elif named := self._take(_NAMED_GROUP):
            self._add_class(_named_group(named))
        else:
            self._add_literals(self._parse_character())

    def _open_group(self) -> None:
        start = self._take(_GROUP_START)
        if start is None:
            raise InvalidPattern(f"invalid perl operator: {self._pattern[self._position :][:3]}")
        flags = self._groups[-1].flags.union(start["on"] or "").difference(start["off"] or "")
        if start["end"] == ")":
            self._groups[-1].flags = flags
        elif len(self._groups) > _DEPTH_MAX:
            raise InvalidPattern("expression nests too deeply")
        elif self._captures and not start["end"]:
            self._count(2)
            self._capturing_groups += 1
            keys = filter(None, (str(self._capturing_groups), start["name"]))
            self._groups.append(_OpenGroup(flags, Mark(tuple(keys))))
        else:
            self._groups.append(_OpenGroup(flags))

    def _close_group(self) -> _Term:
        group = self._groups.pop()
        alternatives = group.alternatives
        *others, last = ([each for term in terms for each in term.program] for terms in alternatives)
        length = sum(len(each) + 2 for each in others) + len(last)
        program: list[Instruction] = []
        for each in others:
            program += [Jump((1, len(each) + 2)), *each]
            program.append(Jump((length - len(program),)))
        repetitions = max((term.repetitions for terms in alternatives for term in terms), default=1)
        marks = [group.mark] if group.mark else []
        return _Term([*marks, *program, *last, *marks], repetitions)

    def _repeat(self, operator: re.Match[str]) -> None:
        least, most = _counts(operator)
        copies = least if most is None else most
        terms = self._groups[-1].alternatives[-1]
        if not terms:
            raise InvalidPattern(f"no argument for repetition operator: {operator[0]}")
        term = terms[-1]
        term.repetitions *= max(copies, 1)
        if copies < least or term.repetitions > _REPETITIONS_MAX:
            raise InvalidPattern(f"invalid repetition size: {operator[0]}")
        is_lazy = bool(operator["lazy"]) != ("U" in self._groups[-1].flags)

        def choice(repeat: int, leave: int) -> Jump:
            return Jump((leave, repeat) if is_lazy else (repeat, leave))

        body = term.program
        if most is None:
            self._count(len(body) * max(least - 1, 0) + (1 if least else 2))
            loop = [*body, choice(-len(body), 1)]
            term.program = (body * (least - 1) if least else [choice(1, len(loop) + 1)]) + loop
            return
        self._count(max(len(body) * (most - 1) + most - least, 0))
        term.program = body * least
        # A path that leaves out one copy skips all later ones too, so that few paths are alive at a time.
        for copies_left in range(most - least, 0, -1):
            term.program += [choice(1, copies_left * (len(body) + 1)), *body]

    def _parse_class(self) -> None:
        """Parses what follows a `[`."""
        start = self._position - 1
        is_negated = self._take_text("^")
        groups: list[CharacterGroup] = []
        ranges: list[tuple[str, str]] = []
        # A bracket that comes first stands for itself.
        while not ((groups or ranges) and self._take_text("]")):
            if self._position == len(self._pattern):
                raise InvalidPattern(f"missing ]: {self._pattern[start:]}")
            if posix := self._take(_POSIX_GROUP):
                if posix[2] not in _POSIX_RANGES:
                    raise InvalidPattern(f"invalid character class range: {posix[0]}")
                groups.append(_of_pairs(_POSIX_RANGES[posix[2]], is_negated=bool(posix[1])))
            elif named := self._take(_NAMED_GROUP):
                groups.append(_named_group(named))
            else:
                first = self._parse_character()
                last = self._parse_character() if self._take(_RANGE_DASH) else first
                if last < first:
                    raise InvalidPattern(f"invalid character class range: {first}-{last}")
                ranges.append((first, last))
        self._add_class(*groups, CharacterGroup.of_ranges(ranges), is_negated=is_negated)

    def _parse_character(self) -> str:
        found = self._take(_CHARACTER)
        if found is None:
            escape = self._pattern[self._position :][:2]
            raise InvalidPattern("trailing \\" if escape == "\\" else f"invalid escape sequence: {escape}")
        if found["octal"]:
            return chr(int(found["octal"], 8))
        if found["hex"]:
            code_point = int(found["hex"].strip("{}"), 16)
            if code_point > sys.maxunicode:
                raise InvalidPattern(f"invalid escape sequence: {found[0]}")
            return chr(code_point)
        return _CONTROLS[found["control"]] if found["control"] else found[0][-1]


def _counts(operator: re.Match[str]) -> tuple[int, int | None]:
    """Returns the least and the most repetitions that a match of _REPETITION allows. None is unlimited."""
    symbol, least, comma, most, _ = operator.groups()
    if symbol:
        return {"*": (0, None), "+": (1, None), "?": (0, 1)}[symbol]
    if not comma:
        return int(least), int(least)
    return int(least), int(most) if most else None


def _of_pairs(pairs: str, *, is_negated: bool = False) -> CharacterGroup:
    return CharacterGroup.of_ranges(zip(pairs[::2], pairs[1::2], strict=True), is_negated=is_negated)


def _named_group(found: re.Match[str]) -> CharacterGroup:
    """Returns the group for a match of _NAMED_GROUP."""
    perl_letter, unicode_letter, caret, long_name, short_name = found.groups()
    if perl_letter:
        return _of_pairs(_PERL_RANGES[perl_letter.lower()], is_negated=perl_letter.isupper())
    name = short_name or long_name
    is_negated = unicode_letter.isupper() != bool(caret)
    if name == "Any":
        return CharacterGroup(is_negated=not is_negated)
    if not _CATEGORY.fullmatch(name):
        # Python's database of Unicode has no scripts, such as Greek.
        raise InvalidPattern(f"without the package google-re2, a class must be a category: {found[0]}")
    return CharacterGroup(category=name, is_negated=is_negated)
