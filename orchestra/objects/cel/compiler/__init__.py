"""Turns an expression into a function: parse, check types, check literals, estimate the cost, plan."""
