"""No expression, value or pattern takes unbounded time or memory, or fails with another than CEL's errors."""

import contextlib
import random
from typing import Any

import pytest

from orchestra.objects import cel
from orchestra.objects.cel import patterns
from orchestra.objects.cel.compiler import parser
from orchestra.objects.cel.library import FUNCTIONS

ENVIRONMENT = cel.Environment(
    dict.fromkeys(("text", "items", "entries"), cel.DYN), extensions=~cel.Extension.NONE
)
VALUES = {"text": "a" * 10_000, "items": list(range(1000)), "entries": {str(n): n for n in range(1000)}}


def doubled(start: str, step: str) -> str:
    return f"[{start}]" + f".map(x, {step})" * 25


TREE = doubled("dyn([])", "dyn([x, x, x, x])")


@pytest.mark.parametrize(
    "expression",
    [
        "items.all(a, items.all(b, items.all(c, true)))",
        "items.all(a, items.all(b, entries.absent == 1)) || true",
        "items.all(a, [entries] == [entries])",
        "items.all(a, !isURL(text))",
        doubled("text", "x + x"),
        doubled("items", "x + x"),
        f"{TREE} == {TREE}",
        f"'%s'.format([{TREE}])",
        "text.replace('a', text)",
        "items.map(a, text).join()",
        "text.findAll('a*b|a')",
        "text.matches('(.*a){900}b')",
        "items.all(a, !''.matches(string(a) + '(.{30}){30}'))",
    ],
    ids=lambda expression: expression[:60],
)
def test_a_blow_up_ends_with_the_budget(expression: str) -> None:
    budget = cel.CostBudget(cel.QUICK_COST)
    with pytest.raises(cel.OutOfBudget):
        ENVIRONMENT.compile(expression).evaluate(VALUES, budget)
    assert budget.cost_left < 0


def test_one_expression_has_a_limit_below_the_budget() -> None:
    budget = cel.CostBudget()
    with pytest.raises(cel.CostLimitExceeded, match="operation cancelled: actual cost limit exceeded"):
        ENVIRONMENT.compile("items.all(a, text.contains(text))").evaluate(VALUES, budget)
    assert budget.cost_left == cel.REQUEST_COST_MAX - cel.CALL_COST_MAX - 1


def test_evaluations_share_a_budget() -> None:
    # Each round costs 5: the loop's condition 2, its result so far 1, the variable 1 and the comparison 1.
    program, budget = ENVIRONMENT.compile("items.all(a, a >= 0)"), cel.CostBudget(12_000)
    assert [(program.evaluate(VALUES, budget), budget.cost_left) for _ in range(2)] == [
        (True, 6998),
        (True, 1996),
    ]
    with pytest.raises(cel.OutOfBudget):
        program.evaluate(VALUES, budget)


def test_a_deep_value_is_an_error() -> None:
    deep: list[Any] = []
    for _ in range(5000):
        deep = [deep]
    with pytest.raises(cel.EvalError, match="nested too deeply"):
        ENVIRONMENT.compile("items == items").evaluate({"items": deep})


@pytest.mark.parametrize(
    ("expression", "message"),
    [
        ("1" + " " * 100_000, "size exceeds limit"),
        ("(" * 40_000 + ")" * 40_000, "may have 250 levels"),
        ("1" + " + 1" * 251, "may have 250 levels"),
        ("1" + " + 1" * 20_000, "may have 5000 operators"),
        ("(" * 8 + "1" + (")" + "+1" * 40) * 8, "may have 250 levels"),
        ("1" * 100_000, "invalid int literal"),
        ("'" + "\\'" * 49_000, "token recognition error"),
        ("[" + "1," * 5001 + "]", "may have 5000 operators"),
        (doubled("1", "{x: x}"), "its types are too large"),
        (f"{'[' * 150}{']' * 150}.all(x, {'dyn(' * 240}x == x{')' * 241}", "its types are too large"),
        ("@" * 50_000, "Syntax error"),
        ("x" * 50_000, "undeclared reference"),
    ],
    ids=lambda text: text[:20],
)
def test_a_huge_expression_gets_a_short_refusal(expression: str, message: str) -> None:
    with pytest.raises(cel.CompileError, match=message) as refused:
        ENVIRONMENT.compile(expression)
    assert len(str(refused.value)) < 5000


def test_long_chains_and_lists_are_taken() -> None:
    assert ENVIRONMENT.compile(" || ".join(f"items[7] == {n}" for n in range(300))).evaluate(VALUES)
    assert ENVIRONMENT.compile(f"'999' in {list(VALUES['entries'])}").evaluate({})


@pytest.mark.parametrize(
    ("expression", "value"),
    [
        ("251" + " - 1" * 250, 1),
        ("'é'" + " + '+ // )' // a + b\n" * 60, "é" + "+ // )" * 60),
        ("-'a'" + ".replace('a', 'b')" * 60 + ".size()", -1),
        ("[7].map(x, " + "".join(f"x == {n} ? {n * n} : " for n in range(70, 0, -1)) + "0)[0]", 49),
    ],
    ids=["sum", "texts", "calls", "conditions"],
)
def test_a_long_chain_has_its_value(expression: str, value: object) -> None:
    assert ENVIRONMENT.compile(expression).evaluate({}) == value


@pytest.mark.parametrize(("wrong", "message"), [("nope", "2:5: undeclared"), ("1 1", "2:7: Syntax error")])
def test_a_mistake_in_a_long_chain_has_its_place(wrong: str, message: str) -> None:
    with pytest.raises(cel.CompileError, match=message):
        ENVIRONMENT.compile("false ? 0 : " * 40 + f"\n1 + {wrong}" + " + 1" * 40)


@pytest.mark.parametrize(
    "form",
    [
        "({})",
        "[{}]",
        "{{1: {}}}[1]",
        "dyn({})",
        "!({})",
        "true && ({})",
        "false ? true : {}",
        "items.exists(x, {})",
    ],
)
def test_every_stage_takes_the_deepest_expression_that_parses(form: str) -> None:
    expression = "true"
    with pytest.raises(cel.CompileError, match="may have 250 levels"):  # noqa: PT012
        while parser.parse(form.format(expression)):
            expression = form.format(expression)
    assert ENVIRONMENT.compile(expression).evaluate(VALUES) is not None


ATOMS = [
    *("0", "-1", "2", "9223372036854775807", "-9223372036854775808", "1u", "0.0", "1e308", "double('NaN')"),
    *(
        "true",
        "null",
        "''",
        "'a,é'",
        "'%s%.2f'",
        "'('",
        "'+25:00'",
        "'1.2.3'",
        "'/%'",
        "b'\\xff'",
        "int",
        "text",
    ),
    *("[]", "[1, 2]", "['a']", "[[1]]", "[dyn(1), dyn('a')]", "[null]", "{}", "{'a': 1}", "{true: [1.0]}"),
    *("optional.none()", "optional.of([])", "duration('-2562047h')", "timestamp('0001-01-01T00:00:00Z')"),
    *(
        "quantity('1e25')",
        "ip('::1')",
        "cidr('1.0.0.0/0')",
        "url('/a?%')",
        "semver('1.0.0-a')",
        "format.uri()",
    ),
]
FORMS = [
    "{}.a",
    "{}.?a",
    "has({}.a)",
    "{}[{}]",
    "{}[?{}]",
    "[?{}]",
    "{{?{}: {}}}",
    "{{{}: {}}}",
    "-{}",
    "!{}",
    "{} in {}",
]
FORMS += [
    "{} ? {} : {}",
    "{}.all(k, v, {})",
    "{}.map(x, {})",
    "{}.transformMapEntry(k, v, {})",
]
FORMS += [f"{{}} {name} {{}}" for name in ("+", "-", "*", "/", "%", "<", "==", "&&", "||")]
FORMS += sorted(
    {
        f"{'{}.' * one.is_method}{name}({', '.join(['{}'] * (len(one.params) - one.is_method))})"
        for name, overloads in FUNCTIONS.items()
        for one in overloads
        if name[0].isalpha() and "@" not in name
    }
)


def invented(chance: random.Random, depth: int) -> str:
    if not depth:
        return chance.choice(ATOMS)
    return chance.choice(FORMS).format(
        *(f"dyn({invented(chance, chance.randrange(depth))})" for _ in range(4))
    )


@pytest.mark.parametrize("seed", range(4))
def test_any_function_takes_any_values(seed: int) -> None:
    chance, values = random.Random(seed), {"text": "half of a pair: \ud800"}
    for _ in range(500):
        program = ENVIRONMENT.compile(invented(chance, 2))
        with contextlib.suppress(cel.EvalError):
            program.evaluate(values)


def test_any_text_compiles_or_is_refused() -> None:
    chance, compiled = random.Random(0), 0
    for _ in range(1000):
        text = list(invented(chance, 2).replace("dyn(", "("))
        text[chance.randrange(len(text))] = chance.choice(["", "", *"(){}[].,?:'\"\\`\n\0é\ud800 1e-"])
        with contextlib.suppress(cel.CompileError, cel.EvalError):
            program = ENVIRONMENT.compile("".join(text))
            compiled += 1
            program.evaluate(VALUES)
    assert compiled > 0


def test_a_pattern_that_backtracks_elsewhere_is_linear() -> None:
    assert not patterns.compile_pattern("^(a+)+$").search("a" * 100_000 + "b")


def test_a_pattern_may_repeat_a_unicode_class() -> None:
    assert patterns.compile_pattern(r"^[\p{L}\p{N}]{1,128}$").search("Grüße1")


@pytest.mark.parametrize(
    ("pattern", "message"),
    [
        ("(a", "missing closing ): `(a`"),
        ("a{1001}", "invalid repeat count: `{1001}`"),
        ("(?!a)", "invalid or unsupported Perl syntax: `(?!`"),
        (r"\1", r"invalid escape sequence: `\1`"),
        (r"\pL{999}", r"expression too large: `\pL{999}`"),
        ("a" * 40_000, "expression too large: more than 32768 characters"),
    ],
    ids=lambda text: text[:20],
)
def test_a_bad_pattern_is_refused_in_silence(
    pattern: str, message: str, capfd: pytest.CaptureFixture[str]
) -> None:
    with pytest.raises(patterns.PatternError) as refused:
        patterns.compile_pattern(pattern)
    assert str(refused.value) == f"error parsing regexp: {message}"
    assert capfd.readouterr() == ("", "")
