#!/bin/sh
# Starts a node of a cluster where nobody types `node start` or `node join`: containers, systemd, StatefulSets.
#
#   a used data directory          -> spandrel node start: the directory says which node of which cluster it is
#   an empty one                   -> waits until a peer runs, then spandrel node join PEERS
#   the same, no peer runs (or none
#   is named), ordinal 0 and
#   SPANDREL_FOUND=true            -> spandrel node start: founds the cluster. Take the variable away afterwards
#   an empty one, ordinal 0 and
#   SPANDREL_FOUND=if-all-empty    -> founds the cluster once every other peer answers that it is empty too, so the
#                                     variable may stay. The first peer is this node, and all need a join secret
#
# SPANDREL_PEERS       link addresses of all nodes, host:port, separated by blanks; this node's own may be among them
# SPANDREL_PEERS_HTTP  their HTTP addresses, http://host:port: where it is asked whether a peer runs
# SPANDREL_JOIN_SECRET_FILE or SPANDREL_JOIN_TOKEN  the credential of a node that joins
# SPANDREL_ORDINAL     this node's ordinal; default: what follows the last `-` of the host name
# SPANDREL_FIRST_RETENTION  the retention with which a cluster is founded; unlike SPANDREL_RETENTION it stops no later start
# SPANDREL_TAKE_OVER_STORE  a cold store from which a cluster is founded, by `--from-cold URL --take-over`
# SPANDREL_DATA_DIR    as the program reads it; every other SPANDREL_* setting and all arguments go to the program
# SPANDREL_BINARY      the program, `spandrel`
set -eu

binary=${SPANDREL_BINARY:-spandrel}
data=${SPANDREL_DATA_DIR:-./spandrel-data}
peers=${SPANDREL_PEERS:-}
peers_http=${SPANDREL_PEERS_HTTP:-}
host=${HOSTNAME:-$(cat /proc/sys/kernel/hostname)}
ordinal=${SPANDREL_ORDINAL:-${host##*-}}
# The program reads this as one of its settings.
export SPANDREL_DATA_DIR="$data"

say() {
    echo "entrypoint: $*" >&2
}

# A directory is used once the settings of a cluster are in it: one in which a join failed has an identity alone.
# One that has lost them but has a journal is used too: `node start` refuses it and names the remedy.
is_used() {
    [ -f "$data/journal/checkpoint.redb" ] && return 0
    [ -d "$data/raft" ] && [ -n "$(ls -A "$data/raft")" ]
}

# True unless it is certain that nobody runs there: whoever hangs or refuses runs.
may_run() {
    said=$("$binary" query services --addr "$1" --timeout 3s 2>&1 >/dev/null) && return 0
    case $said in
        *"a token is needed"*) return 0 ;;
        *"Connection refused"* | *"the name is not known"*) return 1 ;;
        *) say "$1 does not serve: $said" ;;
    esac
}

a_peer_runs() {
    for peer in $peers_http; do
        if may_run "$peer"; then
            return 0
        fi
    done
    return 1
}

if is_used; then
    say "$data is used: start"
    exec "$binary" node start "$@"
fi

may_found() {
    [ "${SPANDREL_FOUND:-false}" = true ] && [ "$ordinal" = 0 ]
}

# Only the founder gets the flags of the store: the program refuses them on the directory of a node that has joined.
found_cluster() {
    [ -z "${SPANDREL_FIRST_RETENTION:-}" ] || export SPANDREL_RETENTION="$SPANDREL_FIRST_RETENTION"
    [ -z "${SPANDREL_TAKE_OVER_STORE:-}" ] || set -- --from-cold "$SPANDREL_TAKE_OVER_STORE" --take-over "$@"
    exec "$binary" node start "$@"
}

if [ -z "$peers" ] && [ -z "$peers_http" ] && may_found; then
    say "$data is empty and no peer is named: found a cluster"
    found_cluster "$@"
fi

if [ -z "$peers" ] || [ -z "$peers_http" ]; then
    say "$data is empty: SPANDREL_PEERS and SPANDREL_PEERS_HTTP must name the nodes, or for a single node set SPANDREL_FOUND=true and SPANDREL_ORDINAL=0"
    exit 1
fi

join() {
    say "$data is empty: join $peers"
    # With this value the number is meant for founding alone, and the cluster may have another.
    [ "${SPANDREL_FOUND:-false}" != if-all-empty ] || unset SPANDREL_SHARDS
    # shellcheck disable=SC2086 # the addresses are words
    exec "$binary" node join $peers "$@"
}

# Prints nothing if a peer serves, and else its answer. A peer with a certificate for clients is asked again without
# checking that: it need not name single nodes, and the request has no secret.
ask() {
    said=$("$binary" node status --addr "$1" --timeout 3s 2>&1 >/dev/null) && return
    case $said in
        *"a token is needed"*) ;;
        *"speaks TLS"*)
            said=$(curl --silent --show-error --insecure --noproxy '*' --max-time 3 --write-out ' %{http_code}' "https://${1#*://}/ready" 2>&1) || true
            [ "${said##* }" = 200 ] || printf '%s' "$said"
            ;;
        *) printf '%s' "${said:-no answer}" ;;
    esac
}

# Sets `found` to "member" if another node serves, to "empty" if all others ask to join, and else to the reason for
# waiting. A peer that is silent proves nothing: its directory may hold the cluster.
ask_the_others() {
    found=empty
    # shellcheck disable=SC2086 # the addresses are words
    set -- $peers_http
    shift
    for peer in "$@"; do
        said=$(ask "$peer")
        case $said in
            '') found=member && return ;;
            *"its directory is empty"*) ;;
            *) found="$peer: $said" ;;
        esac
    done
}

if [ "${SPANDREL_FOUND:-false}" = if-all-empty ]; then
    # While it asks to join, a node tells ordinal 0 that it is empty.
    [ "$ordinal" = 0 ] || join "$@"
    told=''
    while ask_the_others; do
        case $found in
            member) join "$@" ;;
            empty)
                say "$data is empty, and so are all peers: found a cluster"
                found_cluster "$@"
                ;;
            "$told") ;;
            *) say "$data is empty: waiting until a peer serves, or all are empty; $found" ;;
        esac
        told=$found
        sleep 1
    done
fi

waits=false
until a_peer_runs; do
    if may_found; then
        say "$data is empty and no peer runs: found a cluster"
        found_cluster "$@"
    fi
    if [ "$waits" = false ]; then
        say "$data is empty and no peer runs: waiting for one (ordinal 0 founds, with SPANDREL_FOUND=true)"
        waits=true
    fi
    sleep 1
done
join "$@"
