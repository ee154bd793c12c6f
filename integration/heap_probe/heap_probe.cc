// Tells a test how many bytes outrider has allocated: LD_PRELOAD=libheap_probe.so HEAP_PROBE=PORT
//
// The library connects to that port on loopback, and replies to each byte with a line that has the number.
#include <cerrno>
#include <csignal>
#include <cstdint>
#include <cstdio>
#include <cstdlib>
#include <cstring>
#include <thread>

#include <malloc.h>
#include <netinet/in.h>
#include <sys/socket.h>
#include <unistd.h>

namespace {

void serve(std::uint16_t port) {
    // The program's own threads must get its signals.
    sigset_t signals;
    ::sigfillset(&signals);
    ::pthread_sigmask(SIG_BLOCK, &signals, nullptr);

    sockaddr_in address{};
    address.sin_family = AF_INET;
    address.sin_port = htons(port);
    address.sin_addr.s_addr = htonl(INADDR_LOOPBACK);
    const int test = ::socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0);
    if (::connect(test, reinterpret_cast<sockaddr*>(&address), sizeof address) != 0) std::abort();
    for (char question = 0; ::read(test, &question, 1) == 1;) {
        const auto heap = ::mallinfo2();
        ::dprintf(test, "%zu\n", heap.uordblks + heap.hblkhd);
    }
}

__attribute__((constructor)) void start() {
    if (std::strcmp(program_invocation_short_name, "outrider") != 0) return;
    if (const char* const port = std::getenv("HEAP_PROBE"))
        std::thread(serve, static_cast<std::uint16_t>(std::atoi(port))).detach();
}

}  // namespace
