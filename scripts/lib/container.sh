# What scripts/demo, scripts/test and scripts/package share to work with Docker or Podman.
# It runs on the user's own system, which may be macOS: so it uses POSIX sh, and no GNU option.
#
# Sources reach a container through the Dockerfile's COPY, never through a mount. So SELinux labels, the owners of
# files under a rootless engine, and the shared folders of a virtual machine do not matter.
# shellcheck shell=sh

say() { printf '%s: %s\n' "${0##*/}" "$*" >&2; }

# Returns whether to build in a container: because the user chose an engine, or scripts/setup refuses this system.
wants_container() {
    [ -z "${OUTRIDER_ENGINE:-}" ] || return 0
    [ -z "${OUTRIDER_SKIP_SETUP:-}" ] && ! scripts/setup supported 2>/dev/null
}

# find_engine ALTERNATIVE: sets `engine` to the first one that responds, or exits with advice.
# Docker's client is often installed while its engine is stopped or closed to this user.
find_engine() {
    installed=
    for engine in ${OUTRIDER_ENGINE:-docker podman}; do
        command -v "$engine" >/dev/null || continue
        installed=yes
        complaint=$("$engine" info 2>&1 >/dev/null) && return 0
        say "$engine does not respond: $complaint"
    done
    if [ -n "$installed" ]; then
        say "start the engine (Docker Desktop, \`systemctl start docker\` or \`podman machine start\`), and try again"
    else
        say "${OUTRIDER_ENGINE:-Docker or Podman} is needed on this system; install it, and try again"
    fi
    say "$1"
    exit 1
}

# shellcheck disable=SC2034  # its callers use it
build_by_hand="or install the libraries that scripts/setup lists, and set OUTRIDER_SKIP_SETUP=1 (Linux only)"

# build_stage STAGE IMAGE [OPTION…]
build_stage() {
    stage=$1 image=$2
    shift 2
    say "building $image on Debian 13 with $engine; the first time takes a while"
    "$engine" build --target "$stage" --tag "$image" "$@" . >&2
}

# run_container OPTION… IMAGE -- COMMAND…: replaces this shell. The engine passes Ctrl-C and SIGTERM on to tini,
# which signals the whole command and reaps orphans. The engine's own --init needs a program that Podman may lack.
run_container() {
    if [ -t 0 ] && [ -t 1 ]; then set -- --interactive --tty "$@"; fi
    exec "$engine" run --rm --entrypoint tini --env TINI_KILL_PROCESS_GROUP=1 "$@"
}
