#!/bin/sh
# Replaces the outdated pods of the StatefulSet $1, so that no pod stops while another is away. Kubernetes' own rolling
# update cannot do that: it either ignores the pods of lower ordinals, or never replaces a broken pod. If the first new
# pod says that it speaks another protocol, all the others are replaced at once. It then waits for pod 0 to apply the
# settings, and exits with 3 if the cluster refuses one.
#
# Each step follows from what the API server says now, so the script may be stopped, repeated, or run twice at once.
set -eu
name=$1
account=${ACCOUNT_DIR:-/var/run/secrets/kubernetes.io/serviceaccount}
namespace=$(cat "$account/namespace")
case $KUBERNETES_SERVICE_HOST in
    *:*) server="https://[$KUBERNETES_SERVICE_HOST]:$KUBERNETES_SERVICE_PORT" ;;
    *) server="https://$KUBERNETES_SERVICE_HOST:$KUBERNETES_SERVICE_PORT" ;;
esac
pods=api/v1/namespaces/$namespace/pods

if ! command -v curl >/dev/null || ! command -v jq >/dev/null; then
    echo "the image lacks curl or jq: build it from the Dockerfile of this chart, or choose another value for rollout"
    exit 1
fi

# Takes a path, and options of curl. The token changes within an hour, and must not be among the arguments.
ask() {
    path=$1
    shift
    printf 'Authorization: Bearer %s\n' "$(cat "$account/token")" | curl --silent --show-error --max-time 30 \
        --cacert "$account/ca.crt" --header @- --header 'Content-Type: application/json' "$@" "$server/$path"
}

told=''
tell() {
    [ "$1" = "$told" ] || printf '%s\n' "$1"
    told=$1
}

# Takes a verb, a pod and its uid. The uid keeps the request from hitting the pod's successor.
stop() {
    options="{\"preconditions\": {\"uid\": \"$3\"}}"
    eviction="{\"apiVersion\": \"policy/v1\", \"kind\": \"Eviction\", \"metadata\": {\"name\": \"$2\"}, \"deleteOptions\": $options}"
    case $1 in
        delete) answer=$(ask "$pods/$2" --request DELETE --data "$options") ;;
        evict) answer=$(ask "$pods/$2/eviction" --data "$eviction") ;;
    esac
    refusal=$(printf '%s' "$answer" | jq --raw-output 'select(.status == "Failure") | "\(.code) \(.message)"')
    case $refusal in
        '') has_stopped_one=true && tell "$2 is being replaced" ;;
        # The pod has gone by itself, or a drain has stopped another one just now.
        404* | 409* | 429*) tell "$2 stays for now: $refusal" ;;
        *) tell "$2 cannot be stopped: $refusal" && exit 1 ;;
    esac
}

# Succeeds if a pod with the current template waits for the others to speak its protocol.
is_held_back() {
    for host in $(printf '%s\n%s\n' "$statefulset" "$list" | jq --raw-output '.status.updateRevision as $current | input.items[]
        | select(.metadata.labels["controller-revision-hash"] == $current and all(.status.conditions[]?; .type != "Ready" or .status != "True"))
        | .status.podIP // empty | if contains(":") then "[\(.)]" else . end'); do
        # The pod may serve by TLS, with a certificate that does not name its address. The request has no secret.
        case $(curl --silent --globoff --noproxy '*' --max-time 3 --insecure "http://$host:3200/ready" "https://$host:3200/ready") in
            *"speak another protocol"*) return 0 ;;
        esac
    done
    return 1
}

has_stopped_one=false
cluster=down
while :; do
    statefulset=$(ask "apis/apps/v1/namespaces/$namespace/statefulsets/$name" --fail --retry 5 --retry-connrefused)
    selector=$(printf '%s' "$statefulset" | jq --raw-output '.spec.selector.matchLabels | to_entries | map("\(.key)=\(.value)") | join(",")')
    list=$(ask "$pods?labelSelector=$selector" --fail --retry 5 --retry-connrefused)
    is_held_back && held=true || held=false
    line=$(printf '%s\n%s\n' "$statefulset" "$list" | jq --raw-output --arg before "$cluster" --argjson held $held --from-file "$(dirname "$0")/next-step.jq")
    cluster=${line%% *} step=${line#* }
    # shellcheck disable=SC2086 # the step is words
    case $step in
        done) break ;;
        # A change that restarts no pod must not fail because one is broken.
        settle*) if $has_stopped_one; then tell "waiting ${step#* }"; else break; fi ;;
        wait*) tell "waiting ${step#* }" ;;
        *) stop $step ;;
    esac
    sleep 1
done
echo "all pods have the current template"

# The file exists if the values have settings. Only pod 0 has a token to apply them, and its log has the outcome.
while version=$(cat "$(dirname "$0")/version" 2>/dev/null); do
    verdict=$(ask "$pods/$name-0/log?container=settings" --fail 2>/dev/null | grep '^settings [0-9a-f]* are ' | tail -n 1)
    case $verdict in
        "settings $version are applied") tell "$verdict" && break ;;
        "settings $version are refused"*) tell "$verdict" && exit 3 ;;
        *) tell "waiting for $name-0 to apply the settings" ;;
    esac
    sleep 1
done
