#include "cli/common/secret_files.h"

#include <array>
#include <cerrno>
#include <filesystem>

#include <fcntl.h>
#include <openssl/evp.h>
#include <openssl/rand.h>
#include <sys/stat.h>
#include <unistd.h>

#include "base/wal/posix_files.h"

namespace outrider::cli {

std::string base64_of(std::string_view bytes) {
    // Three bytes become four characters, and OpenSSL appends a NUL.
    std::string text((bytes.size() + 2) / 3 * 4 + 1, '\0');
    EVP_EncodeBlock(reinterpret_cast<unsigned char*>(text.data()),
                    reinterpret_cast<const unsigned char*>(bytes.data()), static_cast<int>(bytes.size()));
    text.pop_back();
    return text;
}

Result<std::string> new_shared_secret() {
    std::array<unsigned char, 32> bytes{};
    if (RAND_priv_bytes(bytes.data(), bytes.size()) != 1)
        return Error{"cannot get random bytes from the system"};
    return base64_of({reinterpret_cast<const char*>(bytes.data()), bytes.size()});
}

Result<void> create_secret_file(const std::string& path, const std::string& secret) {
    const std::string context = "cannot create " + path;
    const int file = ::open(path.c_str(), O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, S_IRUSR | S_IWUSR);
    if (file < 0) return errno_error(context, errno);

    const std::string line = secret + "\n";
    // Preset errno, because a short write means that the disk is full but does not set errno.
    errno = ENOSPC;
    const bool durable = ::write(file, line.data(), line.size()) == std::ssize(line) && ::fsync(file) == 0;
    int cause = durable ? 0 : errno;
    ::close(file);
    if (cause == 0) {
        const std::filesystem::path directory = std::filesystem::path(path).parent_path();
        cause = wal::posix_files().sync_directory(directory.empty() ? "." : directory.string()).code;
    }
    if (cause == 0) return {};

    ::unlink(path.c_str());
    return errno_error(context, cause);
}

}  // namespace outrider::cli
