"""Without RE2, patterns are accepted and matched as with it."""

import random

import pytest

from orchestra.objects import cel
from orchestra.objects.cel import patterns
from orchestra.objects.cel.patterns import PatternError, compile_pattern, group_finder
from tests.libraries import without_re2

TOKENS = r"""
    a a b b A 1 - . . é É ^ $ ( ( ( ) ) ) | | * + ? *? {2} {0} {1,} {0,2} {2,1} {01} {,1} {40} {1001} { } [ [^ ] ]
    [a-c] [^a] [b-a] []a] [a-] [\d-a] [a-\d] [^\W] [[:alpha:]] [[:^digit:]] [[:none:]] [:upper:]
    \d \D \w \W \s \S \b \B \A \z \Z \Q \E \. \- \_ \n \1 \12 \0 \8 \x61 \x6 \x{e9} \x{110000} \é \h \
    \pL \PL \p{Lu} \p{^Ll} \P{^N} \p{Any} \p{None} \p (?: (?i) (?i: (?-i) (?s) (?m) (?U) (?) (?-) (?x)
    (?P<n> (?<m> (?P<> (?= (?! (?<= (?> (?R) (?1) (?# (*ACCEPT)
"""
# RE2 also tries \B between the bytes of a character, which Go does not. So it gets only ASCII.
ALPHABET = "aabbAB1-. \n_éÉ"
FORMS = "{}{} {}{}{} ({}|{}) ({})* ({})+ (?:{})? ({})*? ({})?? ({}){{0,2}} (?:{}){{1,3}}? ({}){{2,}} (?U:{})"


def outcome(pattern: str, texts: list[str]) -> list[bool] | None:
    try:
        compiled = compile_pattern(pattern)
    except PatternError:
        return None
    return [compiled.search(text) for text in texts if text.isascii() or r"\B" not in pattern]


def test_random_patterns_get_the_verdicts_of_re2() -> None:
    rng = random.Random(1)
    tokens = TOKENS.split()
    texts = ["".join(rng.choices(ALPHABET, k=length % 6)) for length in range(30)]
    tried = ["".join(rng.choices(tokens, k=rng.randint(1, 6))) for _ in range(2000)]
    # Few random groups are balanced.
    tried += [
        f"^({a}|{b}){rng.choice(['*', '+', '?', '{2,3}'])}$" for a, b in zip(tried, tried[::-1], strict=True)
    ]
    expected = {pattern: outcome(pattern, texts) for pattern in tried}
    assert sum(bool(each and any(each) and not all(each)) for each in expected.values()) > 150
    with without_re2():
        assert [pattern for pattern in tried if outcome(pattern, texts) != expected[pattern]] == []


@pytest.mark.parametrize(
    ("pattern", "message"),
    [
        ("(a", "missing closing ): `(a`"),
        ("(a{100}){11}", "invalid repeat count: `{11}`"),
        ("(" * 101 + ")" * 101, "expression nests too deeply"),
        ("a{1000}" * 1000, "expression too large"),
        (r"\p{Greek}", "without the package google-re2"),
    ],
    ids=["open", "nested", "deep", "large", "script"],
)
def test_refusals(pattern: str, message: str) -> None:
    with without_re2(), pytest.raises(patterns.PatternError) as refused:
        compile_pattern(pattern)
    assert message in str(refused.value)


def test_a_search_does_not_backtrack_and_is_charged_for_its_slowness() -> None:
    text = "a" * 5000 + "!"
    steps: list[int] = []
    with without_re2():
        assert not compile_pattern("^(a+)+$").search(text, steps.append)
    assert len(text) < sum(steps) // patterns.STEPS_PER_WORK < 10 * len(text)


def test_random_matches_and_groups_are_those_of_re2() -> None:
    rng = random.Random(2)

    def invented(depth: int) -> str:
        if not depth:
            return rng.choice(["a", "b", ".", "", "[ab]", "^", "$", r"\b", "(?i:É)"])
        return rng.choice(FORMS.split()).format(*(invented(rng.randrange(depth)) for _ in range(3)))

    tried = [(f"(?P<n>{invented(3)})", "".join(rng.choices("aabb é", k=6))) for _ in range(1000)]

    def found() -> list[object]:
        return [
            (pattern, text, list(compile_pattern(pattern).find_all(text)), group_finder(pattern)(text))
            for pattern, text in tried
        ]

    expected = found()
    with without_re2():
        assert found() == expected


@pytest.mark.parametrize(
    "expression",
    [
        "'a1b22'.findAll('[0-9]+') == ['1', '22'] && 'abc'.find('b|bc') == 'b' && 'ab'.findAll('a*') == ['a', '']",
        "'σ'.matches('(?i)ς') && 'k'.matches('(?i)\\u212a') && !'ı'.matches('(?i)i')",
        # The worst case of these searches is beyond the limit on work.
        "names.all(name, name.matches('^[a-z]([-a-z0-9]{0,251}[a-z0-9])?$'))",
    ],
)
def test_cel_has_its_functions(expression: str) -> None:
    with without_re2():
        program = cel.Environment({"names": cel.DYN}).compile(expression)
        assert program.evaluate({"names": ["a" * 60] * 200}) is True


@pytest.mark.parametrize("expression", ["text.matches('(.*a){900}b')", "text.findAll('a*b|a')"])
def test_a_slow_search_ends_with_the_budget(expression: str) -> None:
    program = cel.Environment({"text": cel.STRING}).compile(expression)
    with without_re2(), pytest.raises(cel.OutOfBudget):
        program.evaluate({"text": "a" * 1000}, cel.CostBudget(cel.QUICK_COST))


def test_a_class_is_charged_for_each_of_its_categories() -> None:
    def steps_of(pattern: str) -> int:
        spent: list[int] = []
        with without_re2():
            assert not compile_pattern(pattern).search("a" * 100, spent.append)
        return sum(spent)

    assert steps_of(r"[\pC\pM\pN\pP\pS\pZ]") > 3 * steps_of(r"[\pN]")
