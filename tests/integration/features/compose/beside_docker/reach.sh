#!/bin/sh
# Prints which service answers at each of the given names, as lines of `NAME: SERVICE`.
for name; do
    { echo "$name: $(nc -w 6 "$name" 7 </dev/null 2>/dev/null || echo nobody)"; } &
done
wait
