// Replaces files atomically: after a crash there is either the complete old file or the complete new one.
#pragma once

#include <cstddef>
#include <cstdint>
#include <string>
#include <string_view>

#include "base/result.h"
#include "base/wal/files.h"

namespace outrider::wal {

// "cannot sync FILE: No space left on device".
Error failed(std::string_view what, const std::string& file, const IoError& cause);

Result<void> write_all(File& file, const std::string& name, std::uint64_t offset, std::string_view bytes);

// Makes the file durable under its final name.
Result<void> sync_and_rename(FileSystem& files, File& file, const std::string& directory,
                             const std::string& from, const std::string& to);

// Replaces the file atomically through NAME.tmp. The file is durable on return.
Result<void> write_file(FileSystem& files, const std::string& directory, const std::string& name,
                        std::string_view bytes);

// Makes the directory if need be, and locks the file `name` in it.
Result<std::unique_ptr<FileLock>> lock_directory(FileSystem& files, const std::string& directory,
                                                 const std::string& name);

// At most `bytes_max`; a longer one is an error.
Result<std::string> read_file(FileSystem& files, const std::string& name, std::size_t bytes_max);

}  // namespace outrider::wal
