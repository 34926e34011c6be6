"""The images of the Compose projects in `projects/`, made of Debian's programs.

Their entrypoints, users, VOLUMEs and stop signals are structured like those of the public images.
"""

from collections.abc import Callable
from functools import cache
from typing import Any

from tests.images import Link, Registry, busybox, layer, postgres_programs, programs, usual_images
from tests.integration.kubernetes.containers.shapes import shape

# The layers and the configuration.
Image = tuple[list[bytes], dict[str, Any]]

# PostgreSQL's own lock file cannot detect a server in another container. So this script takes a kernel lock,
# which the server inherits, and leaves the file `two-servers` if the lock is held.
_POSTGRES_ENTRYPOINT = """#!/bin/sh -e
[ "${1#-}" = "$1" ] || set -- postgres "$@"
[ "$1" = postgres ] || exec "$@"
if [ "$(id -u)" = 0 ]; then
    chown postgres "$PGDATA" && chmod 700 "$PGDATA"
    exec /usr/bin/setpriv --reuid=999 --regid=999 --clear-groups "$0" "$@"
fi
exec 9<"$PGDATA"
/usr/bin/flock -n 9 || { touch "$PGDATA/two-servers"; exit 1; }
if [ ! -s "$PGDATA/PG_VERSION" ]; then
    initdb --no-sync --auth-local=trust --auth-host=trust -U "$POSTGRES_USER" --pwfile="$POSTGRES_PASSWORD_FILE"
    echo "host all all all scram-sha-256" >>"$PGDATA/pg_hba.conf"
    echo "listen_addresses = '*'" >>"$PGDATA/postgresql.conf"
    cat /docker-entrypoint-initdb.d/*.sql | postgres --single -F postgres
fi
exec "$@"
"""
_NOTES_ENTRYPOINT = """#!/bin/sh -e
export PGPASSWORD="$(cat "$DB_PASSWORD_FILE")"
psql -Atc "select 'connected as ' || current_user"
exec httpd -f -p 8000 -h /app
"""
# /cgi-bin/notes?NUMBER adds a row, and /cgi-bin/notes lists the rows.
_NOTES_PAGE = """#!/bin/sh
statement="table notes"
[ -z "$QUERY_STRING" ] || statement="insert into notes values ($QUERY_STRING)"
rows=$(psql -qAtc "$statement") || printf 'Status: 503 Service Unavailable\\r\\n'
printf 'Content-Type: text/plain\\r\\n\\r\\n%s' "$rows"
"""
_NGINX_CONFIGURATION = """user nginx; pid /run/nginx.pid; error_log /var/log/nginx/error.log notice; events {}
http { access_log /var/log/nginx/access.log; include /etc/nginx/conf.d/*.conf; }
"""
_REDIS_ENTRYPOINT = """#!/bin/sh -e
[ "${1#-}" = "$1" ] || set -- redis-server "$@"
if [ "$1" = redis-server ] && [ "$(id -u)" = 0 ]; then
    chown -R redis .
    exec /usr/bin/setpriv --reuid=999 --regid=998 --clear-groups "$0" "$@"
fi
[ "$1" != redis-server ] || set -- "$@" --protected-mode no
exec "$@"
"""
_WHOAMI = """trap exit TERM
echo -n "$WHOAMI_NAME" >/tmp/index.html
httpd -f -p "${WHOAMI_PORT:-80}" -h /tmp & wait
"""

_postgres_programs = cache(postgres_programs)
_usual_images = cache(usual_images)


def _postgres(tag: str) -> Image:
    base, path = _postgres_programs()
    own = programs("flock") | {
        "/usr/local/bin/docker-entrypoint.sh": _POSTGRES_ENTRYPOINT,
        "/var/lib/postgresql/data": (0o1777, 999),
        "/docker-entrypoint-initdb.d": (0o755, 0),
    }
    return [busybox(), base, layer(own)], {
        "Entrypoint": ["docker-entrypoint.sh"],
        "Cmd": ["postgres"],
        "Env": [path, "PGDATA=/var/lib/postgresql/data", f"PG_VERSION={tag}"],
        "Volumes": {"/var/lib/postgresql/data": {}},
        "StopSignal": "SIGINT",
    }


def _notes(_tag: str) -> Image:
    """A web application that runs as a user, and exits if its database does not answer at the start."""
    base, path = _postgres_programs()
    own = {"/entrypoint.sh": _NOTES_ENTRYPOINT, "/app/cgi-bin/notes": _NOTES_PAGE}
    return [busybox(), base, layer(own)], {"Entrypoint": ["/entrypoint.sh"], "Env": [path], "User": "1000"}


def _nginx(_tag: str) -> Image:
    layers, config = _usual_images()["library/nginx:1.29"]
    own = {
        "/etc/nginx/nginx.conf": _NGINX_CONFIGURATION,
        "/etc/nginx/conf.d/default.conf": "server { listen 80; root /usr/share/nginx/html; }",
    }
    return [*layers, layer(own)], config


def _redis(_tag: str) -> Image:
    layers, config = _usual_images()["library/redis:7"]
    own = programs("setpriv") | {"/usr/local/bin/docker-entrypoint.sh": _REDIS_ENTRYPOINT}
    return [*layers, layer(own)], config | {"Entrypoint": ["docker-entrypoint.sh"], "User": ""}


def _whoami(_tag: str) -> Image:
    """Answers HTTP requests with $WHOAMI_NAME. It declares no port."""
    return [busybox()], {"Cmd": ["sh", "-c", _WHOAMI], "User": "65534"}


def _gallery(tag: str) -> Image:
    """An application that runs as a user, and has files for a web server in a folder of that user."""
    own = {
        "/etc/passwd": "root:x:0:0::/root:/bin/sh\nnode:x:1000:1000::/home/node:/bin/sh\n",
        "/app/public": (0o755, 1000),
        "/app/public/uploads": (0o755, 1000),
        "/app/public/gallery.html": f"gallery {tag}",
        "/app/public/index.html": Link("gallery.html"),
    }
    return [busybox(), layer(own)], {"Cmd": ["sleep", "1d"], "User": "node", "WorkingDir": "/app"}


_IMAGES: dict[str, Callable[[str], Image]] = {
    "postgres": _postgres,
    "nginx": _nginx,
    "redis": _redis,
    "httpd": lambda _tag: shape("apache"),
    "python": lambda _tag: _usual_images()["library/python:3-slim"],
    "example/cron": lambda _tag: shape("cron"),
    "example/gallery": _gallery,
    "example/notes": _notes,
    "example/whoami": _whoami,
}


@cache
def publish(registry: Registry, reference: str) -> None:
    """Pushes an image, such as `postgres:17.5`, unless the registry has got it before."""
    name, _, tag = reference.partition(":")
    repository = name if "/" in name else f"library/{name}"
    registry.push(f"{repository}:{tag or 'latest'}", *_IMAGES[name](tag))
