#!/bin/sh
# Tests scripts/demo, scripts/test and scripts/package on a system other than Debian, up to the point where
# they invoke the container engine. The `image` and `container` stages of .ci/release use a real engine.
set -eu
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
failed=0
# The demo writes below build/, so the scripts run in a copy.
root=$dir/clone
mkdir "$dir/bin" "$root"
cp -R "$1/scripts" "$1/CMakeLists.txt" "$root"
for tool in chmod dirname mkdir mktemp mv rm sed; do ln -s "$(command -v "$tool")" "$dir/bin"; done

expect() { # SENTENCE STATUS PATTERN SCRIPT ARGUMENT…
    sentence=$1 want=$2 pattern=$3 script=$4
    shift 4
    status=0
    env -i PATH="$dir/bin" OUTRIDER_OS_RELEASE="$dir/os-release" "$root/scripts/$script" "$@" >"$dir/out" 2>&1 || status=$?
    if [ $status -eq "$want" ] && tr '\n' ' ' <"$dir/out" | grep -q -e "$pattern"; then
        echo "ok: $sentence"
    else
        echo "FAILED: $sentence (exit $status, wanted $want with '$pattern')"
        cat "$dir/out"
        failed=1
    fi
}

program() { # NAME COMMAND
    printf '#!/bin/sh\n%s\n' "$2" >"$dir/bin/$1"
    chmod +x "$dir/bin/$1"
}

# macOS has no os-release.
for script in demo test package; do
    expect "$script without an engine" 1 "$script: Docker or Podman is needed" $script
done
expect "a tag of another version" 2 "the tag v0.0.1 does not match version [0-9]" package v0.0.1
expect "the tag of this version" 1 "Docker or Podman is needed" package "v$2"

printf 'ID=fedora\nVERSION_ID=42\n' >"$dir/os-release"
program docker 'echo "Cannot connect" >&2; exit 1'
expect "a stopped engine" 1 "docker is not responding: Cannot connect.*start the engine" demo
program docker 'echo "permission denied" >&2; exit 1'
expect "an engine that is closed to this user" 1 "permission denied demo: join the group docker" demo

program podman 'echo "podman $*"'
program uname 'echo Darwin'
expect "macOS gets no program for Linux" 0 "outrider-demo . demo: the demo's processes" demo
program uname 'echo Linux'
expect "the demo leaves its program" 0 "--target program .*the tutorial is $root/build/bin/outrider " demo
[ -x "$root/build/bin/outrider" ] || { echo "FAILED: the program is missing"; failed=1; }
expect "the tests get their packages and arguments" 0 "SETUP_PROFILE=test.*podman run .* scripts/test -R Name" test -R Name
expect "the demo is published on loopback" 0 "--publish 127.0.0.1:8080:1 --publish 127.0.0.1:9901:2 --publish 127.0.0.1:9902:3 " demo
expect "a printed command enters the container" 0 "OUTRIDER_DEMO_EXEC=podman exec outrider-demo-[0-9]" demo
expect "the demo's ports" 0 \
    "1:7000:1 .*1:7001:2 .*1:7002:3 .*demo --port 7000 --admin-port 7001 --fleet-port 7002 .* sh leader --exit $" \
    demo leader --port 7000 --exit --admin-port=7000 --fleet-port 7000
expect "a port that is no number" 2 "need a port number" demo --port '1; true'
expect "a missing port" 2 "need a port number" demo --admin-port
program bash 'case $2 in */8080) exit 0 ;; *) exit 1 ;; esac'
expect "a port that is taken" 0 "--publish 127.0.0.1:8081:1 " demo

program ninja true
program pkg-config true
program cmake 'echo "libuv 1.44 or newer" >&2; exit 1'
expect "a missing library is named" 0 "libuv 1.44 or newer.*podman run" demo
program cmake 'case $1 in --build) echo "a build on this system"; exit 7 ;; esac'
program nproc 'echo 1'
program awk 'echo 1'
expect "all libraries are present" 7 "^demo: the first build may take [^:]* a build on this system $" demo
expect "the tests need more than libraries" 0 "python3 is missing.*podman run" test
rm "$dir/bin/cmake"

printf 'ID=debian\nVERSION_ID="11"\n' >"$dir/os-release"
expect "an old Debian" 0 "podman run" demo
printf 'ID=debian\nVERSION_ID="13"\n' >"$dir/os-release"
expect "Debian 13 needs no container" 1 "^setup: dpkg and apt-get are needed" demo
program dpkg-query true
program apt-get true
program id 'echo 1000'
program sudo 'exit 1'
for script in demo test; do
    expect "$script on Debian without root" 0 "without root this command needs a container.*podman run" $script
done
rm "$dir/bin/docker" "$dir/bin/podman"
expect "Debian without root and without an engine" 1 "Podman is needed.*or run .scripts/setup build. as root" demo

printf 'ID=ubuntu\nID_LIKE=debian\nVERSION_ID="24.04"\n' >"$dir/os-release"
expect "Ubuntu without root and without an engine" 1 "Podman is needed.*or run .scripts/setup build. as root" demo
for tool in find grep; do ln -s "$(command -v "$tool")" "$dir/bin"; done
program sudo true
for engine in docker podman; do
    program $engine "echo $engine \"\$*\""
    expect "Ubuntu with $engine gets no packages" 0 "^demo: cmake is missing.*$engine run" demo
    rm "$dir/bin/$engine"
done
program cmake 'case $1 in --build) echo "a build on this system"; exit 7 ;; esac'
expect "Ubuntu without an engine builds the demo" 7 "^setup: installing .*libgmock-dev g++ .*ca-certificates setup: everything" demo
program docker 'exit 1'
expect "Ubuntu with a stopped engine builds the tests" 7 "^setup: installing .*redis-server.*a build on this system" test
program docker true
expect "Ubuntu with all libraries needs no container" 7 "^demo: the first build" demo

exit $failed
