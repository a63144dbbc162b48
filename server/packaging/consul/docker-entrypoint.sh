#!/bin/sh
# Gives the arguments and variables of a container the meaning that they have in Consul's image.
set -eu
data=${CONSUL_DATA_DIR:-/consul/data} config=${CONSUL_CONFIG_DIR:-/consul/config}
uid=${CONSUL_UID:-100} gid=${CONSUL_GID:-1000}

local_file=
if [ -n "${CONSUL_LOCAL_CONFIG:-}" ]; then
    # The directory may be read-only.
    (printf '%s\n' "$CONSUL_LOCAL_CONFIG" > "$config/local.json") 2> /dev/null || {
        local_file=/tmp/local.json
        printf '%s\n' "$CONSUL_LOCAL_CONFIG" > $local_file
    }
fi

# The flags of the user come last, and so they win.
case ${1:-} in
agent)
    shift
    [ -z "${CONSUL_BIND_INTERFACE:-}" ] || set -- "-bind={{ GetInterfaceIP \"$CONSUL_BIND_INTERFACE\" }}" "$@"
    [ -z "${CONSUL_CLIENT_INTERFACE:-}" ] || set -- "-client={{ GetInterfaceIP \"$CONSUL_CLIENT_INTERFACE\" }}" "$@"
    [ -z "$local_file" ] || set -- "-config-file=$local_file" "$@"
    # A directory that is read twice would start each watch twice.
    case "$* " in
    *-config-dir[=\ ]"$config "* | *-config-dir[=\ ]"$config/ "*) ;;
    *) set -- -config-dir="$config" "$@" ;;
    esac
    set -- consul agent -data-dir="$data" "$@"
    ;;
consul | tribune) ;;
'' | -*) set -- consul "$@" ;;
*)
    # Any other word is a command of Tribune, or else another program.
    tribune "$1" -help > /dev/null 2>&1 || exec "$@"
    set -- consul "$@"
    ;;
esac

if [ "$(id -u)" = 0 ] && [ -z "${CONSUL_DISABLE_PERM_MGMT+set}" ]; then
    mkdir -p "$data"
    [ "$(stat -c %u "$data")" = "$uid" ] || chown -R "$uid:$gid" "$data"
    [ "$(stat -c %u "$config")" = "$uid" ] || chown "$uid:$gid" "$config" 2> /dev/null || true
    # The groups of `group_add` stay, for the socket of the engine.
    groups=$gid
    for group in $(id -G); do [ "$group" = 0 ] || groups=$groups,$group; done
    [ -z "${CONSUL_ALLOW_PRIVILEGED_PORTS+set}" ] || set -- --inh-caps=+net_bind_service --ambient-caps=+net_bind_service "$@"
    set -- setpriv --reuid="$uid" --regid="$gid" --groups="$groups" "$@"
fi
# tini collects the processes that script checks leave behind.
exec tini -s -- "$@"
