// Declares the file system operations that the write-ahead log needs. posix_files.h has the real
// implementation. Tests and simulators substitute a disk that fails, and that loses or tears writes.
//
// All calls block. Errors are errno values, because the log must tell a full disk from a broken one.
#pragma once

#include <cstddef>
#include <cstdint>
#include <memory>
#include <span>
#include <string>
#include <string_view>
#include <system_error>
#include <vector>

namespace outrider::wal {

// Holds an errno value, or 0 for success. Unlike Result, it converts to true on failure.
struct [[nodiscard]] IoError {
    int code = 0;
    explicit operator bool() const { return code != 0; }
    std::string text() const { return std::generic_category().message(code); }
};

// Represents an open file, which the destructor closes.
class File {
  public:
    // Holds how many bytes were transferred. That number may be above 0 even with an error.
    struct [[nodiscard]] Count {
        std::uint64_t bytes = 0;
        IoError error;
    };

    virtual ~File() = default;

    // Writes up to 512 `pieces` one after the other, from `offset` on. The write may be partial even
    // without an error.
    virtual Count write_at(std::uint64_t offset, std::span<const std::string_view> pieces) = 0;

    // Reads from `offset` until `room` is full or the file ends.
    virtual Count read_at(std::uint64_t offset, std::span<char> room) = 0;

    virtual Count size() = 0;
    virtual IoError truncate(std::uint64_t size) = 0;

    // Makes the file's contents and size durable, like fdatasync(2).
    virtual IoError sync_data() = 0;
};

// Holds a lock until it is destroyed, or until the process ends however it ends.
class FileLock {
  public:
    virtual ~FileLock() = default;
};

class FileSystem {
  public:
    enum class OpenMode : std::uint8_t {
        kRead,
        kExisting,  // for reading and writing
        kCreate,    // truncates; owner-only permissions
    };
    struct [[nodiscard]] Opened {
        std::unique_ptr<File> file;  // null on error
        IoError error;
    };
    struct [[nodiscard]] Locked {
        std::unique_ptr<FileLock> lock;  // null on error or contention
        IoError error;
        std::string holder;  // on contention: "process 4711"
    };

    virtual ~FileSystem() = default;

    // Creates a directory, and makes its name durable. An existing directory is no error.
    virtual IoError make_directory(const std::string& path) = 0;

    // Appends the names in `directory` to `names`, in any order and without "." and "..".
    virtual IoError list(const std::string& directory, std::vector<std::string>& names) = 0;

    virtual Opened open(const std::string& path, OpenMode mode) = 0;
    virtual IoError rename(const std::string& from, const std::string& to) = 0;
    virtual IoError remove(const std::string& path) = 0;

    // Makes all creations, renames and removals in a directory durable, like fsync(2).
    virtual IoError sync_directory(const std::string& path) = 0;

    // Locks the file without waiting. Only kCreate creates and writes the file. Locks exclude each other even
    // in one process.
    virtual Locked lock(const std::string& path, OpenMode mode) = 0;

    // Returns 64 random bits for the id of a log or a segment. A simulator can make them reproducible.
    virtual std::uint64_t random() = 0;
};

}  // namespace outrider::wal
