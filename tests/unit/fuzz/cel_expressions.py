"""The fuzz target for CEL's parser, and the stages that follow it."""

from contextlib import suppress

from orchestra.objects import cel

_ENVIRONMENT = cel.Environment({"a": cel.DYN}, has_bind=True, extensions=cel.Extension.PATCHES)
EXPRESSIONS = [
    b"a.b[0] + -1 * 0x1F % 2 <= 3 && !(1u in [2u,]) || --.5e1 != 1.0 ? true : null == a // end",
    rb"""'\n\x41\101\u00e9' + r"\d" + '''a'b''' + string(b'\xff' + bR'\U0001F600')""",
    b"{?'k': a.?`c-d`, 'l': [?a.b[?9]]}.all(k, v, has(a.b) && a.b.exists_one(x, x == v))",
    b"a.b.filter(x, x > 0).map(x, x < 9, -x).sortBy(x, x).transformMap(i, x, true, x)",
    b"cel.bind(x, a.?b.optMap(y, y).optFlatMap(y, y[?0]), .Object.spec{?f: x, `g`: 'ab'.find('b+')})",
]


def cel_expressions(data):
    with suppress(cel.CompileError, cel.EvalError):
        program = _ENVIRONMENT.compile(data.decode(errors="surrogateescape"))
        program.evaluate({"a": {"b": [1, 2]}}, cel.CostBudget(cel.QUICK_COST))
