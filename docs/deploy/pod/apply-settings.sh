#!/bin/sh
# Applies the settings of the chart's values, which are files beside this script, and again whenever one changes. Only
# pod 0 does so, or two pods could apply different versions. A setting that fails is tried again, and delays no other.
set -u
cd "$(dirname "$0")" || exit 1

apply() {
    case $1 in
        cold) read -r after url <cold && spandrel cold on "$url" --after "$after" ;;
        retention) spandrel retention set "$(cat retention)" ;;
        tenants) spandrel tenant apply tenants ;;
        rules) spandrel rules apply rules ;;
        policy) spandrel policy apply policy ;;
    esac
}

# For each setting, the variables done_NAME and told_NAME hold the checksum in force and the last failure in the log.
apply_if_changed() {
    [ -f "$1" ] || return 0
    sum=$(cksum <"$1")
    eval "[ \"\$sum\" != \"\${done_$1:-}\" ]" || return 0
    if said=$(apply "$1" 2>&1); then
        eval "done_$1=\$sum told_$1=''"
        printf '%s is applied: %s\n' "$1" "$said"
    elif eval "[ \"\$said\" != \"\${told_$1:-}\" ]"; then
        eval "told_$1=\$said"
        printf '%s is NOT applied, and is tried again: %s\n' "$1" "$said"
    fi
}

[ "${HOSTNAME##*-}" = 0 ] || exec sleep infinity
until spandrel node status >/dev/null 2>&1; do
    sleep 1
done
while :; do
    # A long retention needs the cold tier, and a policy may name the tiers of tenants.
    for setting in cold retention tenants rules policy; do
        apply_if_changed "$setting"
    done
    sleep 5
done
