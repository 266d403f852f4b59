# shellcheck shell=bash
# The parts that .ci/run and .ci/nightly share. Both run in the top folder of the clone.
set -uo pipefail
exec </dev/null
# Where Go's own archives are unpacked.
PATH=$PATH:/usr/local/go/bin
# A warning of the C compiler is an error only here, because a user's compiler may know new ones.
export WERROR=1
# Runners set this, and Hypothesis and other tools then behave differently.
export CI=true
logs=build/ci/${0##*/}
rm -rf "$logs"
mkdir -p "$logs"
# Each log lists its slow tests, and the summary the slowest of all.
export PYTEST_ADDOPTS="--durations=0 --durations-min=2 ${PYTEST_ADDOPTS-}"

# A phase that cannot run, or that hangs until its limit, has failed.
phase() { # <minutes at most> <name> <command>...
    local limit=$1 name=$2 start=$SECONDS result=ok
    shift 2
    echo "== $name"
    # Not through a pipe: a process that the phase leaves behind would keep it open.
    : >"$logs/$name.log"
    timeout --kill-after=10 "${limit}m" "$@" >>"$logs/$name.log" 2>&1 &
    local pid=$!
    tail --lines=+1 --follow --sleep-interval=0.1 --pid=$pid "$logs/$name.log"
    wait $pid || result="FAILED ($?)"
    printf '== %-24s %5d s  %s\n' "$name" $((SECONDS - start)) "$result" | tee --append "$logs/results"
    [ "$result" = ok ]
}

# Prints the slowest tests, the errors of failed phases, and each phase. Then exits.
finish() {
    echo "== slowest tests"
    grep --no-filename --text -E '^[0-9.]+s (setup|call|teardown) ' "$logs"/*.log | sort --numeric-sort --reverse | awk 'NR <= 20'
    local name
    while read -r name; do
        echo "== errors of $name"
        grep --text '^E  ' "$logs/$name.log" | cut -c -300 | grep -vE '^E +$' | head -n 8
        grep --text -E '^(FAILED|ERROR) ' "$logs/$name.log" | cut -c -300 | head -n 8
    done < <(awk '/FAILED/ { print $2 }' "$logs/results")
    echo "== summary after $SECONDS s"
    cat "$logs/results"
    # Each phase that began has a log, also one in the background that never wrote its result.
    local begun=("$logs"/*.log) passed
    passed=$(grep --count ' ok$' "$logs/results")
    local failures=$((${#begun[@]} - passed))
    echo "phases: $passed passed, $failures failed"
    exit $((failures > 0))
}

# A build of Kubernetes takes ten minutes, so a machine with micromamba downloads it.
find_kubernetes() {
    if [ -n "$(.venv/bin/python -m tests.k8s.binaries --missing)" ] && command -v micromamba >/dev/null; then
        KUBE_BIN_DIR=$(timeout --kill-after=10 5m scripts/download-kubernetes) && export KUBE_BIN_DIR
    fi
    phase 10 cluster-packages scripts/install-debian-packages cluster
    phase 25 kubernetes .venv/bin/python -m tests.k8s.binaries
}

trap 'jobs -pr | xargs --no-run-if-empty kill' EXIT
