# The functions for the steps of scenarios. $COMPOSE is the engine's command.

compose() { $COMPOSE "$@"; }

# Prints the services' logs. The harness reads `SERVICE-1 | ASPECT: VALUE` as the aspect `SERVICE-1 ASPECT`.
logs() { compose logs --no-color "$@"; }

# Prints each container's service, state and exit code, as `SERVICE: STATE CODE`.
states() { compose ps --all --format json "$@" | "$PYTHON" -I -S -c '
import json, sys
for row in sorted(map(json.loads, sys.stdin), key=lambda row: row["Service"]):
    print("{Service}: {State} {ExitCode} {Health}".format(**row))'; }

# Runs a script in a service's container.
inside() { compose exec -T "$1" sh -c "$2"; }

# Repeats a command line until it succeeds.
await() {
    until eval "$1" >/dev/null 2>&1; do
        if [ $SECONDS -gt "$DEADLINE_SECONDS" ]; then
            { echo "still not true: $1"; states; logs; } >&2
            return 1
        fi
        sleep 0.2
    done
}

# Prints who answers at the other arguments, from a service's container, as `SERVICE to NAME: ANSWER`.
reach() { compose exec -T "$1" reach "${@:2}" | sed -u "s/^/$1 to /"; }
