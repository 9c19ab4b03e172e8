#!/bin/sh
# Applies the settings of the chart's values, which are files beside this script, and again whenever one changes. Only
# pod 0 does so, or two pods could apply different versions. A setting that fails is tried again, and delays no other.
#
# The job of rollout.sh reads the last line of the log that begins with `settings VERSION are`.
set -u
cd "$(dirname "$0")" || exit 1
# A setting counts as refused once it has failed in so many rounds in a row while the cluster served.
refused_after=3

# A rollback brings back an older file, which must not shorten a retention even before that deletes anything.
apply_tenants() {
    limits=$(spandrel tenant export) || return 1
    changes=$(spandrel tenant apply tenants --dry-run 2>&1) || { printf '%s\n' "$changes" && return 1; }
    if [ -n "$limits" ] && printf '%s\n' "$changes" | grep 'shortens the retention'; then
        echo "if that is meant, run \`spandrel tenant apply /etc/spandrel/files/tenants --i-accept-loss\` in this pod"
        return 1
    fi
    spandrel tenant apply tenants
}

apply() {
    case $1 in
        cold) read -r after url <cold && spandrel cold on "$url" --after "$after" ;;
        retention) spandrel retention set "$(cat retention)" ;;
        tenants) apply_tenants ;;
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
        return 0
    fi
    if eval "[ \"\$said\" != \"\${told_$1:-}\" ]"; then
        eval "told_$1=\$said"
        printf '%s is NOT applied, and is tried again: %s\n' "$1" "$said"
    fi
    failures="$failures $1: $(printf '%s' "$said" | tr '\n' ' ')"
}

serves() {
    spandrel node status >/dev/null 2>&1
}

[ "${HOSTNAME##*-}" = 0 ] || exec sleep infinity
until serves; do
    sleep 1
done
version='' failed_rounds=0 told=''
while :; do
    current=$(cat version 2>/dev/null)
    [ "$current" = "$version" ] || version=$current failed_rounds=0
    failures=''
    # A long retention needs the cold tier, and a policy may name the tiers of tenants.
    for setting in cold retention tenants rules policy; do
        apply_if_changed "$setting"
    done
    verdict=$told
    if [ -z "$failures" ]; then
        failed_rounds=0 verdict="settings $version are applied"
    elif ! serves; then
        failed_rounds=0
    elif [ $((failed_rounds += 1)) -ge $refused_after ]; then
        verdict="settings $version are refused:$failures"
    fi
    # The kubelet may have replaced the files during this round.
    if [ -n "$version" ] && [ "$verdict" != "$told" ] && [ "$(cat version 2>/dev/null)" = "$version" ]; then
        printf '%s\n' "$verdict"
        told=$verdict
    fi
    sleep 5
done
