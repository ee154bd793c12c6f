#!/bin/sh
# Checks where cmake/libraries.cmake gets llhttp from. A small project includes that file, and pkg-config hides the
# system's llhttp. The archive is a local imitation with the files of a release, so the test needs no network.
set -eu
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
mkdir "$dir/clone"
cp -R "$1/cmake" "$1/scripts" "$dir/clone"
cd "$dir/clone"
failed=0

expect() { # SENTENCE STATUS PATTERN COMMAND…
    sentence=$1 want=$2 pattern=$3
    shift 3
    status=0
    "$@" >"$dir/out" 2>&1 || status=$?
    if [ $status -eq "$want" ] && tr -s '\n ' ' ' <"$dir/out" | grep -q -e "$pattern"; then
        echo "ok: $sentence"
    else
        echo "FAILED: $sentence (exit $status, wanted $want with '$pattern')"
        cat "$dir/out"
        failed=1
    fi
}

release=$dir/llhttp-release-v9.2.1
mkdir -p "$release/src" "$release/include"
touch "$release/LICENSE-MIT"
printf '#define LLHTTP_VERSION_MAJOR 9\n#define LLHTTP_VERSION_MINOR 2\n' >"$release/include/llhttp.h"
# These files fail to compile with -Werror, and in a unity build.
for name in api http llhttp; do
    echo "static int unused = 1; int $name(void) { return 1; }" >"$release/src/$name.c"
done
tar -C "$dir" -czf "$dir/good.tar.gz" "${release##*/}"
sed -i -e "s|^set(llhttp_url .*|set(llhttp_url file://$dir/served.tar.gz)|" \
    -e "s|^set(llhttp_sha256 .*|set(llhttp_sha256 $(sha256sum "$dir/good.tar.gz" | cut -d ' ' -f 1))|" cmake/llhttp.cmake

cat >CMakeLists.txt <<'END'
cmake_minimum_required(VERSION 3.22)
project(small LANGUAGES C CXX)
set(CMAKE_UNITY_BUILD ON)
add_compile_options(-Wall -Werror)
include(cmake/libraries.cmake)
message(STATUS "licence: ${LLHTTP_LICENSE}")
add_executable(small main.c)
target_link_libraries(small PkgConfig::LLHTTP)
install(TARGETS small)
END
cat >main.c <<'END'
#include <llhttp.h>
#include <stdio.h>
int api(void), http(void), llhttp(void);
int main(void) { printf("%d files of 9.%d\n", api() + http() + llhttp(), LLHTTP_VERSION_MINOR); }
END
printf '#!/bin/sh\ncase $* in *llhttp*) exit 1 ;; esac\nexec pkg-config "$@"\n' >"$dir/pkg-config"
chmod +x "$dir/pkg-config"
export PKG_CONFIG="$dir/pkg-config" OUTRIDER_OS_RELEASE="$dir/os-release"
unset OUTRIDER_LLHTTP_SOURCE

configure() { cmake -B build/small; }
# Two builds may run within the same second, so no step may rely on file timestamps.
install_and_run() {
    rm -rf installed
    configure && cmake --build build/small --clean-first && cmake --install build/small --prefix installed &&
        installed/bin/small
}

printf 'ID=debian\nVERSION_ID="12"\n' >"$dir/os-release"
expect "Debian downloads nothing" 1 "libllhttp 9.2 or newer Run scripts/setup" configure

printf 'ID=ubuntu\nID_LIKE=debian\nVERSION_ID="24.04"\n' >"$dir/os-release"
expect "a failed download" 1 "Cannot download llhttp.* as .*/build/llhttp-9.2.1.tar.gz.*OUTRIDER_LLHTTP_SOURCE" configure
tar -C "$dir" -czf "$dir/served.tar.gz" "${release##*/}" os-release
expect "another archive is refused" 1 "has the SHA-256 .* Remove the file" configure
rm build/llhttp-9.2.1.tar.gz
cp "$dir/good.tar.gz" "$dir/served.tar.gz"
expect "Ubuntu compiles the pinned archive" 0 "licence: [^ ]*/LICENSE-MIT .*3 files of 9.2" install_and_run
expect "nothing of llhttp is installed" 0 "^installed/bin/small $" find installed -type f
rm "$dir/served.tar.gz"
expect "the archive is downloaded once" 0 "Generating done" configure

rm build/llhttp-9.2.1.tar.gz
export OUTRIDER_LLHTTP_SOURCE="$release"
sed -i 's/MINOR 2/MINOR 10/' "$release/include/llhttp.h"
expect "a local source needs no download" 0 "3 files of 9.10" install_and_run
unset OUTRIDER_LLHTTP_SOURCE
sed -i 's/MINOR 10/MINOR 1/' "$release/include/llhttp.h"
expect "the source is remembered, and refused if too old" 1 "no include/llhttp.h of version 9.2" configure
export OUTRIDER_LLHTTP_SOURCE="$dir/none"
expect "a directory without llhttp" 1 "none has no include/llhttp.h" configure

exit $failed
