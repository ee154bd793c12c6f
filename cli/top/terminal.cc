#include "cli/top/terminal.h"

#include <array>
#include <cerrno>
#include <csignal>

#include <poll.h>
#include <sys/ioctl.h>
#include <termios.h>
#include <unistd.h>

namespace outrider::cli {

namespace {

// kEnterScreen switches to the alternate screen, hides the cursor and disables line wrapping; kLeaveScreen
// undoes that. With wrapping, a line of wide characters could overflow and shift the lines below it.
constexpr std::string_view kEnterScreen = "\x1b[?1049h\x1b[?25l\x1b[?7l";
constexpr std::string_view kLeaveScreen = "\x1b[0m\x1b[?7h\x1b[?25h\x1b[?1049l";

// Signal handlers use this state, so everything that touches it is async-signal-safe.
termios g_settings_before;
volatile std::sig_atomic_t g_on_alternate_screen = 0;
volatile std::sig_atomic_t g_input_is_raw = 0;

bool write_fully(std::string_view bytes) {
    while (!bytes.empty()) {
        const ssize_t written = ::write(STDOUT_FILENO, bytes.data(), bytes.size());
        if (written >= 0) {
            bytes.remove_prefix(static_cast<std::size_t>(written));
        } else if (errno == EAGAIN) {
            // Another program has left the terminal non-blocking.
            pollfd output{STDOUT_FILENO, POLLOUT, 0};
            ::poll(&output, 1, -1);
        } else if (errno != EINTR) {
            return false;
        }
    }
    return true;
}

// Returns true if this process is a background job, as under timeout(1). The kernel would stop such a job if
// it read keys or changed the terminal's settings.
bool in_background() {
    const pid_t foreground = ::tcgetpgrp(STDIN_FILENO);
    return foreground > 0 && foreground != ::getpgrp();
}

void release_terminal() {
    // Keys that were not read must not reach the shell.
    if (g_input_is_raw != 0) {
        ::tcflush(STDIN_FILENO, TCIFLUSH);
        ::tcsetattr(STDIN_FILENO, TCSANOW, &g_settings_before);
    }
    if (g_on_alternate_screen != 0) write_fully(kLeaveScreen);
    g_input_is_raw = 0;
    g_on_alternate_screen = 0;
}

// Handles a signal: restores the terminal, and then lets the signal have its default effect.
void release_and_raise(int signum) {
    const int error = errno;
    release_terminal();

    struct sigaction default_action{};
    struct sigaction our_action{};
    default_action.sa_handler = SIG_DFL;
    ::sigaction(signum, &default_action, &our_action);
    sigset_t only;
    ::sigemptyset(&only);
    ::sigaddset(&only, signum);
    ::pthread_sigmask(SIG_UNBLOCK, &only, nullptr);
    ::raise(signum);

    // If raise() returns, the signal has only suspended the process, which now continues.
    ::sigaction(signum, &our_action, nullptr);
    errno = error;
}

bool ends_or_stops(int signum) {
    return signum != SIGCHLD && signum != SIGCONT && signum != SIGURG && signum != SIGWINCH;
}

}  // namespace

std::optional<TerminalSize> terminal_size() {
    winsize size{};
    if (::ioctl(STDOUT_FILENO, TIOCGWINSZ, &size) != 0) return std::nullopt;
    // A serial line or a new pty has no size.
    return size.ws_col == 0 || size.ws_row == 0 ? TerminalSize{} : TerminalSize{size.ws_col, size.ws_row};
}

Terminal::Terminal() {
    struct sigaction action{};
    action.sa_handler = release_and_raise;
    action.sa_flags = SA_RESTART;
    ::sigfillset(&action.sa_mask);
    for (int signum = 1; signum <= SIGRTMAX; ++signum) {
        // A signal that is ignored, as under nohup(1), or that has a handler stays as it is.
        struct sigaction before{};
        if (ends_or_stops(signum) && ::sigaction(signum, nullptr, &before) == 0 &&
            before.sa_handler == SIG_DFL)
            ::sigaction(signum, &action, nullptr);
    }
    take();
}

Terminal::~Terminal() {
    release_terminal();
}

bool Terminal::take() {
    // Set each flag before changing the terminal. If a signal arrives between the two steps, the handler
    // restores a terminal that has not changed yet. In the opposite order, the handler would fail to restore
    // it.
    if (g_input_is_raw == 0 && !in_background() && ::tcgetattr(STDIN_FILENO, &g_settings_before) == 0) {
        termios keys = g_settings_before;
        keys.c_lflag &= ~static_cast<tcflag_t>(ICANON | ECHO);
        keys.c_cc[VMIN] = 0;
        keys.c_cc[VTIME] = 0;
        g_input_is_raw = 1;
        ::tcsetattr(STDIN_FILENO, TCSANOW, &keys);
    }
    if (g_on_alternate_screen != 0) return false;
    g_on_alternate_screen = 1;
    write(kEnterScreen);
    return true;
}

std::string Terminal::keys() {
    pollfd input{STDIN_FILENO, POLLIN, 0};
    if (in_background() || ::poll(&input, 1, 0) <= 0) return {};
    std::array<char, 256> bytes;
    const ssize_t got = ::read(STDIN_FILENO, bytes.data(), bytes.size());
    return got > 0 ? std::string(bytes.data(), static_cast<std::size_t>(got)) : std::string();
}

bool Terminal::write(std::string_view bytes) {
    return write_fully(bytes);
}

}  // namespace outrider::cli
