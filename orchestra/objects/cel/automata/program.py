"""The instructions of a nondeterministic automaton, and the search that follows all its paths at once."""

import unicodedata
from bisect import bisect_right
from collections.abc import Iterable, Sequence
from enum import Enum, auto
from typing import Final, NamedTuple, TypeAlias

_WORD: Final = frozenset("0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZ_abcdefghijklmnopqrstuvwxyz")


class CharacterGroup(NamedTuple):
    r"""Ranges of code points such as `\d`, or a Unicode category such as `\pL`."""

    # Ascending. Alternately the first code point of a range, and the first one after it.
    bounds: tuple[int, ...] = ()
    category: str = ""
    is_negated: bool = False

    @classmethod
    def of_ranges(cls, ranges: Iterable[tuple[str, str]], *, is_negated: bool = False) -> "CharacterGroup":
        """`ranges` has the first and the last character of each."""
        bounds: list[int] = []
        for first, last in sorted(ranges):
            if bounds and ord(first) <= bounds[-1]:
                bounds[-1] = max(bounds[-1], ord(last) + 1)
            else:
                bounds += (ord(first), ord(last) + 1)
        return cls(tuple(bounds), is_negated=is_negated)

    def has_any(self, characters: Iterable[str]) -> bool:
        if self.category:
            # RE2 gives unassigned code points (Cn) no category.
            found = (unicodedata.category(each) for each in characters)
            return any(each != "Cn" and each.startswith(self.category) for each in found) != self.is_negated
        return any(bisect_right(self.bounds, ord(each)) % 2 for each in characters) != self.is_negated


class Consume(NamedTuple):
    """Takes one character that is in any of the groups, or with `is_negated` in none."""

    groups: frozenset[CharacterGroup]
    is_negated: bool = False
    ignores_case: bool = False

    def accepts(self, character: str) -> bool:
        spellings = [character]
        if self.ignores_case:
            others = character.lower(), character.upper(), character.casefold(), character.casefold().upper()
            spellings += (each for each in others if len(each) == 1)
        return any(group.has_any(spellings) for group in self.groups) != self.is_negated


class Jump(NamedTuple):
    """Continues at all of these distances from itself. So a part of a program can be copied anywhere."""

    offsets: tuple[int, ...]


class Anchor(Enum):
    """Continues only at such a position in the text."""

    TEXT_START = auto()
    TEXT_END = auto()
    LINE_START = auto()
    LINE_END = auto()
    WORD_BOUNDARY = auto()
    NO_WORD_BOUNDARY = auto()

    def holds(self, before: str, after: str) -> bool:
        """`before` and `after` are the characters around the position, or "" at the ends of the text."""
        match self:
            case Anchor.TEXT_START:
                return not before
            case Anchor.TEXT_END:
                return not after
            case Anchor.LINE_START:
                return before in ("", "\n")
            case Anchor.LINE_END:
                return after in ("", "\n")
            case Anchor.WORD_BOUNDARY:
                return (before in _WORD) != (after in _WORD)
            case Anchor.NO_WORD_BOUNDARY:
                return (before in _WORD) == (after in _WORD)


Instruction: TypeAlias = Consume | Jump | Anchor


def search(program: Sequence[Instruction], text: str) -> bool:
    """Whether a path leads through the program, from any position. No instruction runs twice at one."""
    following: list[int] = []
    before = ""
    for position in range(len(text) + 1):
        character = text[position : position + 1]
        pending = [0, *following]
        following = []
        seen = set()
        while pending:
            index = pending.pop()
            if index == len(program):
                return True
            if index in seen:
                continue
            seen.add(index)
            instruction = program[index]
            if isinstance(instruction, Jump):
                pending += (index + offset for offset in instruction.offsets)
            elif isinstance(instruction, Anchor):
                if instruction.holds(before, character):
                    pending.append(index + 1)
            elif character and instruction.accepts(character):
                following.append(index + 1)
        before = character
    return False
