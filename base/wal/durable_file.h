// Reads small files, and replaces files atomically: after a crash there is either the complete old file or
// the complete new one. All calls block, and each error names its file.
#pragma once

#include <cstddef>
#include <cstdint>
#include <string>
#include <string_view>

#include "base/result.h"
#include "base/wal/files.h"

namespace outrider::wal {

// Returns an error such as "cannot sync FILE: No space left on device". `what` is the verb.
Error failed(std::string_view what, const std::string& file, const IoError& cause);

// Writes all of `bytes` at `offset`, without syncing. `name` is only for the error's message.
Result<void> write_all(File& file, const std::string& name, std::uint64_t offset, std::string_view bytes);

// Makes `file` durable under its final name. `from` and `to` are whole paths, both in `directory`.
Result<void> sync_and_rename(FileSystem& files, File& file, const std::string& directory,
                             const std::string& from, const std::string& to);

// Creates or replaces the file `name` in `directory`, by way of NAME.tmp. On success the file is durable.
Result<void> write_file(FileSystem& files, const std::string& directory, const std::string& name,
                        std::string_view bytes);

// Creates `directory` if it is missing, and locks the file `name` in it. Fails at once if the lock is taken.
Result<std::unique_ptr<FileLock>> lock_directory(FileSystem& files, const std::string& directory,
                                                 const std::string& name);

// Returns the contents of the file with the path `name`. A file above `bytes_max` is an error. The call
// always allocates `bytes_max` bytes.
Result<std::string> read_file(FileSystem& files, const std::string& name, std::size_t bytes_max);

}  // namespace outrider::wal
