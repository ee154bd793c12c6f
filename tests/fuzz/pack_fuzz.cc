// Reads the input as the files of an archive of idempotency keys. Each file is either rejected, or read
// within its bounds. An index that was built from any file of keys must be readable, and must lead to valid
// entries.
//
// The input is read as each kind of file. It first gets a valid checksum, which a fuzzer would never find.
#include <cstddef>
#include <cstdint>
#include <string>
#include <string_view>

#include <xxhash.h>

#include "base/check.h"
#include "base/little_endian.h"
#include "filters/idempotency/stores/local/pack_format.h"

namespace {
using namespace outrider;
using namespace outrider::idempotency;

// Prepends a valid checksum. The salt and the pack's id are 0, so the checksum's seed is 0 too.
std::string with_check(std::string_view bytes) {
    std::string file(kPackWordBytes, '\0');
    store_little<std::uint64_t>(file.data(), XXH3_64bits(bytes.data(), bytes.size()));
    return file.append(bytes);
}

void check_index_of(std::string_view keys) {
    PackIndex index;
    index.add_file(0, 0, keys);
    const std::string file = index.finish(0, 0, keys.size());
    const auto summary = decode_pack_summary(file.substr(0, PackSummary::kBytes), 0, 0);
    require(summary.has_value(), "a summary that was written can be read");
    for (const PackSection section : {kByClientKey, kByHolder}) {
        const std::string bytes =
            file.substr(summary->offset_of(section), summary->words[section] * kPackWordBytes);
        const auto words = section == kByHolder ? decode_holder_section(bytes, *summary, 0, 0)
                                                : decode_pack_section(bytes, summary->checks[section]);
        require(words.has_value(), "a section that was written can be read");
        for (const std::uint64_t offset : entry_offsets(*words, std::nullopt))
            require(decode_pack_entry(keys.substr(offset), 0, offset).has_value(),
                    "an index names sound entries");
    }
}

}  // namespace

extern "C" int LLVMFuzzerTestOneInput(const std::uint8_t* data, std::size_t size) {
    const std::string_view input(reinterpret_cast<const char*>(data), size);
    check_index_of(input);
    check_index_of(with_check(input));
    decode_manifest(with_check(input));
    decode_archive_head(with_check(input.substr(0, ArchiveHead::kBytes - kPackWordBytes)));
    const auto summary =
        decode_pack_summary(with_check(input.substr(0, PackSummary::kBytes - kPackWordBytes)), 0, 0);
    require(!summary || summary->offset_of(kPackSections) <= kPackFileBytesMax,
            "an index has a bounded size");
    return 0;
}
