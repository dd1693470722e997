#!/bin/sh
# Restarts the replicas of @name in turn, with a new image and the current settings.
#
#   ./release.sh          builds the image from the application's directory
#   ./release.sh IMAGE    takes one that exists, such as @name:previous
#
# A replica that serves is stopped only while all others serve. Each has WAIT_S seconds to get ready.
# The script fails unless the new build becomes active, and only then restarts the workers
# and the app's own routes.
# If a release is interrupted, run it again.
set -eu
cd "$(dirname "$0")"
name=@name

fail() {
    echo "$*" >&2
    exit 1
}

# Prints a template's value for the container of a service, or nothing if it has none.
inspect() {
    docker ps --all --quiet --filter "label=com.docker.compose.project=$project" \
        --filter "label=com.docker.compose.service=$1" --filter label=com.docker.compose.oneoff=False |
        xargs -r docker inspect --format "$2"
}

is_ready() {
    [ "$(inspect "$1" '{{.State.Status}} {{.State.Health.Status}}')" = "running healthy" ]
}

# With containerd's image store, even a build from the cache has a new id.
contents() {
    docker image inspect --format '{{json .RootFS.Layers}} {{json .Config}}' "$1"
}

restart() {
    echo "Restarting $*."
    docker compose --progress quiet up --detach --no-build --force-recreate "$@@"
}

wait_for() {
    deadline=$(($(date +%s) + ${WAIT_S:-600}))
    until is_ready "$1"; do
        if [ "$(inspect "$1" '{{.RestartCount}}')" -ge 3 ] || [ "$(date +%s)" -gt $deadline ]; then
            docker compose logs --tail 20 "$1" >&2
            fail "$1 is not ready, so the release has stopped. $remedy"
        fi
        sleep 1
    done
    echo "$1 is ready."
}

case $#:${1:-} in
    0: | 1:[!-]*) ;;
    *) fail "Usage: $0 [IMAGE]" ;;
esac
if command -v flock >/dev/null; then
    exec 9<.
    flock --nonblock 9 || fail "Another release is running: wait for it."
fi

services=$(docker compose config --services)
project=$(docker compose config | sed -n 's/^name: //p')
# Spare replicas count once they have a container.
replicas=$({ echo "$services"; docker compose ps --all --services; } | grep -x "$name-[0-9]*" | sort -u)
ready= unready=
for replica in $replicas; do
    if is_ready "$replica"; then ready="$ready $replica"; else unready="$unready $replica"; fi
done

# The last replica is restarted last, so it has the image of the last complete release.
# Docker may forget an image that has no tag.
[ -z "$ready" ] || docker tag "$(inspect "${ready##* }" '{{.Image}}')" "$name:outgoing"
if [ $# = 0 ]; then docker compose build; else docker tag "$1" "$name:latest"; fi
remedy="Correct the cause, and release again."
# A rollback leaves that tag alone, or repeating it would bring the faulty image back.
if [ -n "$ready" ] && [ "${1:-}" != "$name:previous" ] &&
    [ "$(contents "$name:outgoing")" != "$(contents "$name:latest")" ]; then
    docker tag "$name:outgoing" "$name:previous"
    remedy="$remedy To go back, run: $0 $name:previous"
fi

# The mirrors go first, so that a field which the new settings omit is never published.
mirrors=$(echo "$services" | sed -n '/^mirror/p')
[ -z "$mirrors" ] || restart $mirrors
# Of the replicas, those that do not serve go first, and together, since they may need each other
# for a quorum.
[ -z "$unready" ] || restart $unready
for replica in $unready; do wait_for "$replica"; done
for replica in $ready; do
    for other in $replicas; do
        is_ready "$other" || fail "$other is no longer ready, so the release has stopped." \
            "See why with: docker compose logs $other"
    done
    restart "$replica"
    wait_for "$replica"
done
docker compose exec -T "$replica" leftfold upgrade --wait --timeout "${WAIT_S:-600}" </dev/null ||
    fail "The new build is not active, so no worker was restarted. $remedy"
workers=$(echo "$services" | sed -n '/^worker/p')
[ -z "$workers" ] || restart $workers
for routes in $(echo "$services" | sed -n '/^routes/p'); do
    restart "$routes"
    wait_for "$routes"
done
