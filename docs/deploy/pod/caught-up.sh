#!/bin/sh
# The startup probe: succeeds once the node has caught up with its shards. `/ready` answers before that, so an upgrade
# or a drain would stop the next node while that one still holds the only copies.
set -eu

# It fails while the node starts, and without a majority.
status=$(spandrel node status --timeout 5s)
case $status in *"replicas    all "*) exit 0 ;; esac

# While another node is away, shards may lack a replica for good. Then it is enough that this node joins no shard.
if printf '%s\n' "$status" | awk '
    $1 ~ /^[0-9]+$/ && $2 != "up" && !/ here / { is_one_away = 1 }
    $1 ~ /^[0-9]+$/ && / here / && $NF == 0 { is_done = 1 }
    END { exit !(is_one_away && is_done) }'; then
    exit 0
fi

# A shard that never catches up must not keep a node from its clients. The node writes this file as it begins to serve.
[ -z "$(find "$SPANDREL_DATA_DIR/local.token" -mmin +10)" ] || exit 0
printf '%s\n' "$status"
exit 1
