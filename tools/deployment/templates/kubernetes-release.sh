#!/bin/sh
# Applies the files of @name, and replaces its outdated pods in turn.
#
#   ./release.sh            stops a pod that serves only while all others serve
#   ./release.sh --force    also replaces several pods at once, if none of them is ready
#
# Each pod has WAIT_S seconds to get ready. If a release is interrupted, run it again.
# The script fails unless the new build becomes active, and only then updates the workers
# and the app's own routes.
set -eu
cd "$(dirname "$0")"
name=@name

fail() {
    echo "$*" >&2
    exit 1
}

kube() {
    kubectl --namespace @namespace "$@@"
}

# Prints a field of an object, or nothing if the object does not exist.
field() {
    kube get "$1" --ignore-not-found --output "jsonpath=$2"
}

is_ready() {
    [ "$(field "pod/$1" '{.metadata.deletionTimestamp}{.status.conditions[?(@@.type=="Ready")].status}')" = True ]
}

is_current() {
    [ "$(field "pod/$1" '{.metadata.labels.controller-revision-hash}')" = "$revision" ]
}

is_observed() {
    generations=$(field "statefulset/$name" '{.metadata.generation} {.status.observedGeneration}')
    [ "${generations% *}" = "${generations#* }" ]
}

# A pod is available once it has been ready for minReadySeconds.
are_all_available() {
    [ "$(field "statefulset/$name" '{.status.availableReplicas}')" = "$count" ]
}

cannot_start() {
    case $(field "pod/$1" '{.status.containerStatuses[*].state.waiting.reason}') in
        *ImagePullBackOff* | *InvalidImageName*) return 0 ;;
    esac
    restarts=$(field "pod/$1" '{.status.containerStatuses[?(@@.name=="replica")].restartCount}')
    [ "${restarts:-0}" -ge 3 ]
}

is_ready_or_broken() {
    is_ready "$1" || cannot_start "$1"
}

# Fails if the condition does not hold in time.
await() {
    deadline=$(($(date +%s) + ${WAIT_S:-600}))
    until "$@@"; do
        [ "$(date +%s)" -le $deadline ] || return 1
        sleep 1
    done
}

set_strategy() {
    kube patch "statefulset/$name" --type merge --patch "{\"spec\": {\"updateStrategy\": $1}}" >/dev/null
}

hold_updates() {
    set_strategy '{"type": "RollingUpdate", "rollingUpdate": {"partition": @partition}}'
}

# A paused deployment keeps its pods when its template changes.
pause_clients() {
    for deployment in "deployment/$name-worker" "deployment/$name-routes"; do
        [ -z "$(field "$deployment" '{.metadata.name}')" ] ||
            kube patch "$deployment" --type merge --patch "{\"spec\": {\"paused\": $1}}" >/dev/null
    done
}

# The controller creates pods from the new template only during this step.
replace() {
    echo "Replacing $*."
    trap hold_updates EXIT
    set_strategy '{"type": "OnDelete", "rollingUpdate": null}'
    await is_observed || fail "Kubernetes has not taken up the change to $name."
    kube delete pod --ignore-not-found "$@@" >/dev/null
    for replaced; do await is_current "$replaced" || fail "Kubernetes has not replaced $replaced."; done
    hold_updates
    trap - EXIT
}

wait_for() {
    if ! { await is_ready_or_broken "$1" && is_ready "$1"; }; then
        kube describe pod "$1" >&2
        fail "$1 is not ready, so the release has stopped. Correct the cause or go back, and run this again."
    fi
    echo "$1 is ready."
}

case $#:${1:-} in
    0: | 1:--force) ;;
    *) fail "Usage: $0 [--force]" ;;
esac
trap 'exit 1' HUP INT TERM

pause_clients true
kubectl apply -k .
await is_observed || fail "Kubernetes has not taken up the change to $name."
revision=$(field "statefulset/$name" '{.status.updateRevision}')
count=$(field "statefulset/$name" '{.spec.replicas}')
[ "$count" -gt 0 ] || fail "$name has no replicas: set their number in kubernetes.yaml."
pods= ready= unready=
for number in $(seq $((count - 1)) -1 0); do
    pod=$name-$number
    pods="$pods $pod"
    if is_current "$pod"; then continue; fi
    if is_ready "$pod"; then ready="$ready $pod"; else unready="$unready $pod"; fi
done

# A healthy replica without a leader is not ready either, and must not get an untried image.
if [ "$(echo $unready | wc -w)" -gt 1 ] && [ $# = 0 ]; then
    fail "Several pods are not ready:$unready. Wait for them, or if they need this release, add --force."
fi
[ -z "$unready" ] || replace $unready
for pod in $pods; do
    if is_current "$pod"; then wait_for "$pod"; fi
done
for pod in $ready; do
    await are_all_available || fail "Not all pods are ready, so the release has stopped."
    replace "$pod"
    wait_for "$pod"
done
kube exec "$name-0" -- leftfold upgrade --wait --timeout "${WAIT_S:-600}" </dev/null ||
    fail "The new build is not active, so no worker was updated. Correct the cause or go back, and run this again."
pause_clients false
