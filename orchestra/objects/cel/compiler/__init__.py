"""Compiles a CEL expression to a Python function. `Environment.compile` calls the stages in this order:

1. `parser` builds the syntax tree (`tree`) from the `tokens`, and expands the `macros`.
2. `checker` infers and checks the types.
3. `literals` finds errors in constants, such as an invalid regular expression.
4. `estimator` computes the worst-case cost.
5. `planner` turns the tree into nested closures.
"""
