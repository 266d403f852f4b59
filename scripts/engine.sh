# shellcheck shell=bash
# What the scripts share that use Docker, podman or buildah. They run in the top folder, also with the bash 3.2 of macOS.

refuse() {
    echo "$*" >&2
    exit 1
}

# Prints the first engine that answers. BUILDER chooses one.
find_engine() { # <engine>...
    local engine answer why=
    for engine; do
        [ "${BUILDER:-$engine}" = "$engine" ] && command -v "$engine" >/dev/null || continue
        if answer=$("$engine" info 2>&1); then
            # The package podman-docker has a command of that name.
            [[ $("$engine" --version 2>&1) != *podman* ]] || engine=podman
            echo "$engine"
            return
        elif [[ $engine == docker && $answer == *"permission denied"* ]]; then
            why=${why:-"Your user may not use Docker, which the group docker allows."}
        else
            why=${why:-"$engine is installed, but does not run; \`$engine info\` says why."}
        fi
    done
    refuse "${why:-"No container engine is installed: ${BUILDER:-$*}."}"
}

# Prints an engine that builds images. Root on Debian gets buildah if there is none.
find_builder() {
    if ! (find_engine docker buildah podman) >/dev/null 2>&1 && [ "${BUILDER:-buildah}" = buildah ] &&
        scripts/install-debian-packages --check image 2>/dev/null; then
        scripts/install-debian-packages image >&2
    fi
    find_engine docker buildah podman
}

native_architecture() { uname -m | sed 's/x86_64/amd64/; s/aarch64/arm64/'; }

# The name under which an engine has the image of a build.
local_image() { # <version> <architecture>
    if [ "$2" = "$(native_architecture)" ]; then echo "weave-net:$1"; else echo "weave-net:$1-$2"; fi
}

# The default of a build argument.
default_of() { sed -n "s/^ARG $1=//p" Dockerfile; }

# The other functions use the variable `engine`.
has_image() { "$engine" inspect --type image "$1" >/dev/null 2>&1; }

# Shows the steps, and after a failure the end of the output.
build_image() { # <argument of `docker build`>...
    local options=(--network host --force-rm) name log shown='' status=0
    [ "$engine" != buildah ] || options=(--isolation chroot --layers --force-rm)
    # Only the names: a value may have a password.
    for name in PIP_INDEX_URL GOPROXY NPM_CONFIG_REGISTRY {http,https,no}_proxy {HTTP,HTTPS,NO}_PROXY; do
        [ -z "${!name-}" ] || options+=(--build-arg "$name")
    done
    local step='^(Step|STEP|\[|#[0-9]+ \[).* (RUN .*)'
    log=$(mktemp)
    # An image with attestations is an index, which cannot be part of the index of `make publish`.
    BUILDX_NO_DEFAULT_ATTESTATIONS=1 "$engine" build "${options[@]}" "$@" 2>&1 | tee "$log" |
        while IFS= read -r line; do
            # BuildKit repeats the title of a step.
            [[ $line =~ $step && $shown != *"$line"* ]] || continue
            shown=$shown$line
            echo "  ${BASH_REMATCH[2]:0:100}"
        done || status=$?
    [ "$status" -eq 0 ] || tail -n 40 "$log" >&2
    rm "$log"
    return "$status"
}

# Writes a tar stream without the metadata that macOS adds.
pack() { COPYFILE_DISABLE=1 tar -c -f - --no-xattrs --exclude __pycache__ "$@"; }

# Runs our Python scripts in an image of the product, so that this machine needs no Python. The shell script finds
# the files of INPUT in `in`, and what it writes to `out` arrives in OUTPUT. Streams need no shared folder or user id.
with_python() { # <image> <input> <output> <script> <argument>...
    local image=$1 input=$2 output=$3 script=$4 container='' status=0
    local run=("$engine" run --rm --interactive --network none --log-driver none --user 0 "$image")
    shift 4
    if [ "$engine" = buildah ]; then
        container=$(buildah from --quiet --pull-never "$image")
        run=(buildah run --isolation chroot --user 0 "$container" --)
    fi
    pack charts scripts/release lab/src/weave_lab/oci.py "$input" |
        "${run[@]}" sh -ec "cd /tmp; tar -x -o -i; mv '$input' in; mkdir out; { $script; } >&2; cd out; tar -c ./*" sh "$@" |
        tar -x -m -f - -C "$output" || status=$?
    [ -z "$container" ] || buildah rm "$container" >/dev/null
    return "$status"
}

# After `sudo make`, the owner of the clone can go on without sudo.
return_files() {
    [ "$(id -u)" -eq 0 ] && [ ! -O . ] && [ "$(uname -s)" = Linux ] || return 0
    find . -xdev \( -name .venv -o -name build -o -name __pycache__ -o -name '*.egg-info' -o -name '.*cache' \
        -o -name .hypothesis -o -name _build.py -o -name 'lit-html.*' -o -name 'dagre.*' \) -prune -exec chown -hR --from=0 --reference=. {} + || true
}
