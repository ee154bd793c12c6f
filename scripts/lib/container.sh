# Docker and Podman helpers for scripts/demo, scripts/test and scripts/package. This file runs on the user's
# own system, which may be macOS, so it uses only POSIX sh and avoids GNU options.
#
# Sources reach a container through the Dockerfile's COPY, never through a mount. This avoids problems with
# SELinux labels, file ownership under a rootless engine, and the shared directories of a virtual machine.
# shellcheck shell=sh

say() { printf '%s: %s\n' "${0##*/}" "$*" >&2; }

# has_programs PROGRAM…: fails, and prints the program's name, if one of them is missing.
has_programs() {
    for program; do
        command -v "$program" >/dev/null && continue
        say "$program is missing, so this command needs a container"
        return 1
    done
}

# Returns whether this system has the compiler and all libraries, by running CMake's configure step.
can_build() {
    has_programs cmake ninja pkg-config || return 1
    probe=$(mktemp -d)
    status=0
    complaint=$(cmake --preset release -B "$probe" 2>&1 >/dev/null) || status=$?
    rm -rf "$probe"
    [ $status -eq 0 ] || say "this system cannot build outrider, so this command needs a container: $complaint"
    return $status
}

# Returns whether this system can also run the first tier of tests. PostgreSQL is optional: its tests are
# skipped if it is missing.
can_test() {
    can_build && has_programs python3 curl openssl redis-server setpriv || return 1
    modules="cryptography, grpc, h2, jsonschema, psycopg2, pytest_timeout, tomllib, xdist, yaml"
    PATH=/usr/bin:$PATH python3 -c "import $modules" 2>/dev/null && return 0
    say "the system's Python is missing one of $modules, so this command needs a container"
    return 1
}

has_engine() { docker info >/dev/null 2>&1 || podman info >/dev/null 2>&1; }

# Returns whether to install packages. Ubuntu's packages are less tested than the container's, so on Ubuntu a
# container engine is preferred if there is one.
wants_setup() {
    case $(scripts/setup supported 2>/dev/null) in
        debian) return 0 ;;
        ubuntu) ! has_engine ;;
        *) return 1 ;;
    esac
}

# wants_container build|test: installs missing dependencies if it can, and returns whether to use a container
# instead. A container is used if the user chose an engine, or if a dependency is still missing. Sets
# OUTRIDER_SKIP_SETUP if packages should not be installed on this system.
wants_container() {
    [ -z "${OUTRIDER_ENGINE:-}" ] || return 0
    [ -z "${OUTRIDER_SKIP_SETUP:-}" ] || return 1
    if ! wants_setup; then
        OUTRIDER_SKIP_SETUP=1
        ! "can_$1"
        return
    fi
    scripts/setup "$1" && return 1
    status=$?
    [ $status -eq 77 ] || exit $status
    say "packages are missing, so without root this command needs a container"
    build_by_hand="or run \`scripts/setup $1\` as root, and no container is needed"
}

# find_engine ALTERNATIVE: sets `engine` to the first engine that responds, or exits with advice. Docker's
# client is often installed while its daemon is stopped or inaccessible to this user.
find_engine() {
    advice="${OUTRIDER_ENGINE:-Docker or Podman} is needed on this system; install it, and try again"
    for engine in ${OUTRIDER_ENGINE:-docker podman}; do
        command -v "$engine" >/dev/null || continue
        complaint=$("$engine" info 2>&1 >/dev/null) && return 0
        say "$engine is not responding: $complaint"
        case $engine:$complaint in
            docker:*[Pp]"ermission denied"*)
                say "join the group docker (\`sudo usermod -aG docker \$USER\`), and log in again; its members can act as root" ;;
            *) say "start the engine (Docker Desktop, \`systemctl start docker\` or \`podman machine start\`)" ;;
        esac
        advice="then try again"
    done
    say "$advice"
    say "$1"
    exit 1
}

# shellcheck disable=SC2034  # its callers use it
build_by_hand="or install what docs/install.md lists, and no container is needed (Linux only)"

# build_stage STAGE IMAGE [OPTION…]
build_stage() {
    stage=$1 image=$2
    shift 2
    say "building $image on Debian 13 with $engine; the first time may take 20 minutes on two slow cores"
    "$engine" build --target "$stage" --tag "$image" "$@" . >&2
}

# run_container OPTION… IMAGE -- COMMAND…: replaces this shell. The engine passes Ctrl-C and SIGTERM on to
# tini, which signals the whole command and reaps orphans. The engine's own --init needs a program that may be
# missing with Podman.
run_container() {
    if [ -t 0 ] && [ -t 1 ]; then set -- --interactive --tty "$@"; fi
    exec "$engine" run --rm --entrypoint tini --env TINI_KILL_PROCESS_GROUP=1 "$@"
}
